"""On Kafka, the commands that ask for a tenant list the tenants in the views, and mark those without a credential."""

import asyncio
import secrets

import pytest

from deploy.stack.kafka import free_port
from mnemolog.cli.main import main
from mnemolog.cli.terminal.tenant import describe_unknown_tenant
from mnemolog.cluster.clients import store
from mnemolog.domain.values.view_ops import Put, Rank
from mnemolog.projections.views import keys
from mnemolog.projections.views.memories import places
from mnemolog.settings.settings import Settings
from tests.support.redis_servers import shared_redis
from tests.support.store_story import at

pytestmark = pytest.mark.contract
LISTED = "bil (has data but no credential), biling (has data but no credential), billing, support"


def own(kind, tenant, user):
    key = f"{tenant}/{kind}/{user}"
    return [Put(key, {}), *places(key, kind, tenant, "assistant", user, 1)]


def list_under(kind, tenant):
    return [Put(f"{tenant}/{kind}", {}), Rank(f"{tenant}/{kind}", "tenant", keys.index(kind, tenant), 1)]


@pytest.fixture
def deployment(monkeypatch):
    values = {"runtime": "kafka", "redis": shared_redis(), "partitions": 2, "topic_prefix": f"t{secrets.token_hex(4)}."}
    values["kafka"] = f"127.0.0.1:{free_port()}"
    for name, value in values.items():
        monkeypatch.setenv(f"MNEMOLOG_{name.upper()}", str(value))
    users = [op for user in ("ann", 'b"o]b', "zoe") for op in own("memories", "billing", user)]
    partitions = [
        [*users, *own("memories", "bil", "ann"), *own("messages", "billing/eu", "ann"), *list_under("keys", "support")],
        [*list_under("spaces", "biling"), *list_under("tokens", "billing")],
    ]

    async def fill():
        views = store(Settings(**values))
        for partition, ops in enumerate(partitions):
            await views.apply(partition, 0, ops, at(1))
        await views.close()

    asyncio.run(fill())
    return Settings(**values)


@pytest.mark.parametrize("command", ["people list", "audit replay --user ann", "audit show --user ann --agent a"])
def test_a_command_without_a_tenant_lists_them_all(deployment, capsys, command):
    assert main(command.split()) == 2
    assert f"specify the tenant with --tenant: {LISTED}\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("tenant", "is_known"), [("billing", True), ("biling", True), ("billing/us", True), ("bill", False)]
)
def test_only_an_unknown_tenant_gets_a_warning(deployment, tenant, is_known):
    warning = f"there is no tenant 'bill' in this deployment; it has {LISTED}"
    assert describe_unknown_tenant(deployment, tenant) == ("" if is_known else warning)


def test_without_redis_the_error_only_asks_for_the_tenant(monkeypatch, capsys):
    monkeypatch.setenv("MNEMOLOG_RUNTIME", "kafka")
    monkeypatch.setenv("MNEMOLOG_KAFKA", f"127.0.0.1:{free_port()}")
    monkeypatch.setenv("MNEMOLOG_REDIS", f"redis://127.0.0.1:{free_port()}/0")
    assert main(["people", "list"]) == 2
    assert capsys.readouterr().err.endswith("specify the tenant with --tenant\n")
