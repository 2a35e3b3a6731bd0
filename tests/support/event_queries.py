"""The query use cases on any store, without a server."""

import json
from dataclasses import fields, replace

from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.context import Context, Principal
from mnemolog.service.models import dump_result
from mnemolog.service.ports import Ports
from mnemolog.service.services import Services
from tests.support.redis_stores import PassingRedisStore


async def open_services(store, pipeline):
    """Project a pipeline's log into a store, and return services that can only query it."""
    for partition in range(pipeline.partitions):
        if isinstance(store, PassingRedisStore):
            store.expect(partition, 0)
        projector = Projector(pipeline.log, store, partition)
        while await projector.step():
            pass
    ports = Ports(**dict.fromkeys(field.name for field in fields(Ports)))
    return Services(replace(ports, queries=StoreQueries(store, pipeline.partitions)))


async def read_all(services, operation, **arguments):
    """Return the items of all pages of a list, as JSON."""
    context = Context(Principal("acme", "token/dashboard", None, frozenset(["program"])))
    items, after = [], None
    while True:
        page = json.loads(dump_result(await services.call(context, operation, {**arguments, "after": after})))
        assert "limit" not in arguments or len(page["items"]) <= arguments["limit"]
        items, after = items + page["items"], page["next"]
        if after is None:
            return items
