"""The audit routes on a populated log."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.log_reader import Facts
from mnemolog.audit.service import LogAudits
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.projections.projector import project
from tests.support.gateway_fakes import API_TOKEN, Server, World, client_row, sha256, token_row
from tests.support.pipeline import Pipeline


def served(line: Pipeline, *, roles: tuple[str, ...] = ("auditor",), tenant: str = "acme") -> Server:
    """Return a server over a log, whose client has these roles."""
    world = World()
    world.clients_by_id = {"planner": [client_row(roles=list(roles), tenant=tenant)]}
    world.tokens = {sha256(API_TOKEN): token_row(tenant) | {"roles": list(roles)}}
    return Server(world, audits_of(line))


def audits_of(line: Pipeline) -> LogAudits:
    """Return the audit port for a log."""

    @asynccontextmanager
    async def opened() -> AsyncIterator[Facts]:
        yield line.log

    return LogAudits(opened, FactIndex(line.store, line.partitions), project, HashingEmbedder())


def got(server: Server, path: str, **asked: str) -> Any:
    """GET an audit route, and return the JSON of its 200 response."""
    answer = server.sap("GET", f"/audit/{path}", params=asked)
    assert answer.status_code == 200, answer.text
    return answer.json()
