"""An erasure removes backlog records as they arrive, even while a legal hold protects other data."""

import asyncio
import secrets
from unittest.mock import AsyncMock

import pytest

from mnemolog.domain.ports.queries import EventFilter
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.bus import CommandBus, propose_each
from mnemolog.service.context import Context, Principal
from mnemolog.service.erasure.person import ErasablePeople
from mnemolog.service.errors import ServiceError
from tests.support.gateway_fakes import Server, World, client_row
from tests.support.sample_commands import add_event, add_memory, put_memory
from tests.support.town import Town

pytestmark = pytest.mark.unit


class HeldUpInbox:
    """An inbox with three waiting records, which treats every command after the erasure as one of them."""

    def __init__(self, town):
        self.command_ends, self.waiting, self.selections = town.command_ends, 3, 0

    async def read_backlog(self):
        return [3]

    async def count_waiting(self, _ends):
        return self.waiting

    async def select_forwarded(self, _ends, _partition, offsets):
        self.selections += 1
        return set(offsets)


def test_a_hold_on_other_data_does_not_protect_backlog_records_from_erasure():
    town, world = Town(), World()
    inbox = HeldUpInbox(town)
    people = ErasablePeople(CommandBus(propose_each(town.submit), secrets.token_bytes), town.store, 2, inbox)
    world.clients_by_id = {"planner": [client_row()]}
    server = Server(world, None, people=people, command_ends=town.command_ends)

    def resume_and_count():
        town.project()
        asyncio.run(people.resume(before=0))
        ann = server.sap("GET", "/people/ann").json()
        return sum(agent["memories"] for agent in ann.get("agents", ())), len(ann.get("sessions", ()))

    assert server.sap("PUT", "/people/support/hold", json={}).status_code == 200
    erased = server.sap("DELETE", "/people/ann").json()
    assert (erased["done"], erased["held"]) == (False, ["support"])
    assert (erased["reason"], "inbox" in erased["detail"]) == ("lag", True)
    for waiting in (2, 1):
        town.say(add_memory("waited"))
        inbox.waiting = waiting
        assert resume_and_count() == (0, 2)

    town.say(add_memory("is forwarded, but the router has not committed that"))
    selections = inbox.selections
    assert resume_and_count() == (1, 2)
    assert inbox.selections == selections, "an erasure that waits reads no commands"

    assert server.sap("DELETE", "/people/support/hold").status_code == 204
    assert resume_and_count() == (0, 0)
    assert [note.id for note in asyncio.run(people.views.list_holds_and_erasures())] == [erased["id"]]
    inbox.waiting = 0
    resume_and_count()
    assert not asyncio.run(people.views.list_holds_and_erasures())


def test_an_erasure_that_waits_for_the_views_does_not_blame_the_inbox(monkeypatch):
    town, world = Town(), World()
    people = ErasablePeople(CommandBus(propose_each(town.submit), secrets.token_bytes), town.store, 2)
    world.clients_by_id = {"planner": [client_row()]}
    server = Server(world, None, people=people, command_ends=town.command_ends)

    def erase():
        return server.sap("DELETE", "/people/ann", headers={"idempotency-key": "1"}).json()

    with monkeypatch.context() as patch:
        patch.setattr(people.backlogs, "wait_for_views", AsyncMock(return_value=False))
        waiting = erase()
    assert (waiting["done"], waiting["reason"]) == (False, "lag")
    assert waiting["detail"] == "the erasure continues when the sequencers and projectors have caught up"

    finished = erase()
    assert finished["done"]
    assert finished.keys().isdisjoint({"reason", "detail"})


@pytest.mark.parametrize("opener", ["waiting", "newer"])
def test_backlog_events_are_erased_and_newer_events_are_kept_in_either_order(opener):
    town, world = Town(), World()
    inbox = HeldUpInbox(town)
    people = ErasablePeople(CommandBus(propose_each(town.submit), secrets.token_bytes), town.store, 2, inbox)
    world.clients_by_id = {"planner": [client_row()]}
    server = Server(world, None, people=people, command_ends=town.command_ends)
    assert not server.sap("DELETE", "/people/ida").json()["done"]

    town.say(*(add_event(session, "ida") for session in ("order", "order", "clinic")))
    newer = 0 if opener == "newer" else 1

    async def select_forwarded(_ends, _partition, offsets):
        return set(offsets) - {sorted(offsets)[newer]}

    inbox.select_forwarded, inbox.waiting = select_forwarded, 0
    town.project()
    asyncio.run(people.resume(before=0))

    queries = StoreQueries(town.store, 2)
    (session,) = asyncio.run(queries.named_sessions("acme", "ida"))
    (event,) = asyncio.run(queries.events("acme", session["id"], EventFilter())).items
    assert (session["deduplication_key"], event["sequence"]) == ("order", newer)


def test_a_batch_of_keyed_memories_checks_for_backlogs_with_one_read_per_user(monkeypatch):
    town, world = Town(), World()
    bus = CommandBus(propose_each(town.submit), secrets.token_bytes)
    people = ErasablePeople(bus, town.store, 2, HeldUpInbox(town))
    world.clients_by_id = {"planner": [client_row()]}
    server = Server(world, None, people=people, command_ends=town.command_ends)
    assert not server.sap("DELETE", "/people/ida").json()["done"]

    ctx = Context(Principal("acme", "client/planner"))
    others = [put_memory("k", agent=agent, invoker=f"user-{n}") for n in range(10) for agent in ("bot", "coach")]
    page = AsyncMock(wraps=town.store.page)
    monkeypatch.setattr(town.store, "page", page)
    asyncio.run(people.protect_keys(ctx, others))
    assert page.await_count == 10 + 1  # The last one is for the whole tenant.

    with pytest.raises(ServiceError, match="still has to remove this user's events"):
        asyncio.run(people.protect_keys(ctx, [*others, put_memory("k", invoker="ida")]))
