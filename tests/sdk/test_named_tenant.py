"""A client may specify its token's tenant. With any other tenant, nothing is read or written."""

import asyncio

import httpx2
import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid

pytestmark = pytest.mark.sdk


def test_guarantee_8_only_the_tokens_own_tenant_is_accepted(server, tenant, capsys):
    token = server.token(tenant, "ann")

    async def add(name):
        async with AsyncMemory(server.url, token=token, tenant=name) as memory:
            await memory.add(f"written for {name}")

    asyncio.run(add(tenant))
    with pytest.raises(Invalid, match=f"belongs to the tenant '{tenant}', not 'Zürich'"):
        asyncio.run(add("Zürich"))
    with Memory(server.url, token=token, tenant=tenant) as memory:
        assert [entry.text for entry in memory.list()] == [f"written for {tenant}"]

    command = ["list", "--user", "ann", "--to", server.url, "--token", token, "--tenant"]
    assert main([*command, tenant]) == 0
    assert main([*command, "other"]) != 0
    assert "belongs to the tenant" in capsys.readouterr().err


def test_nothing_is_written_to_a_server_that_ignores_the_tenant(server, tenant, monkeypatch):
    """An older server may ignore the tenant header, or a proxy may drop it."""
    token = server.token(tenant, "ann")
    send = httpx2.Client.send

    def drop_header(client, request, **options):
        request.headers.pop("mnemolog-tenant", None)
        return send(client, request, **options)

    monkeypatch.setattr(httpx2.Client, "send", drop_header)
    with Memory(server.url, token=token, tenant="other") as memory, pytest.raises(Invalid, match="cannot confirm"):
        memory.add("Likes tea.")
    with Memory(server.url, token=token) as memory:
        assert not memory.list()


def test_the_openapi_document_describes_the_header(server):
    document = httpx2.get(f"{server.url}/openapi.json", trust_env=False).json()
    assert "`Mnemolog-Tenant`" in document["info"]["description"]
