"""The audit reads and exports that have no pages, and must not hold their output in memory."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from bench.team.data import HEAVY_USER, LIGHT_USER, LONG_CONVERSATION, LONG_SESSION, TENANT
from bench.team.steps import OWNER, Action, Command, Context, Request, Step, format_now


def read_streams(context: Context) -> Iterator[Step]:
    """Yield the streamed requests and commands."""
    # A new server cannot reuse the memory that was freed after loading, which would hide its growth.
    yield Action(lambda deployment, _: deployment.restart_server())
    yield from _request_streams(context)

    command = partial(Command, streams=True)
    tenant = f"--tenant {TENANT}"
    yield command(f"audit show {tenant} --since START --json", redirect=True)
    yield command(f"audit replay {tenant} --json", redirect=True)
    yield command(f"people export {HEAVY_USER} {tenant} --out heavy-direct.json")
    yield Command(f"export {HEAVY_USER} --out heavy.json", context.remote)
    yield command(f"audit export heavy-log {tenant} --user {HEAVY_USER}")
    yield command(f"audit show {tenant} --writer {context.writer}", redirect=True)
    yield command(f"audit show {tenant} --user {HEAVY_USER}")
    yield command(f"audit replay {tenant} --user {HEAVY_USER}")


def _request_streams(context: Context) -> Iterator[Step]:
    history = partial(Request, "GET /audit/history", streams=True)
    state = partial(Request, "GET /audit/state", streams=True)
    replay = partial(Request, "GET /audit/replay", streams=True)
    export = partial(Request, "GET /people/{user}/export", ids={"user": HEAVY_USER}, streams=True)
    now = {"as_of": format_now()}

    yield history({"stream": context.memory}, label="of one memory")
    yield history({"since": context.started}, label="since the start")
    yield state(now, label="of the tenant")
    yield history({"writer": context.writer})
    yield export()
    yield export(headers={"Accept": "text/plain"}, label="as text")
    yield replay({"user": HEAVY_USER}, other_statuses=[413])
    yield replay({"user": HEAVY_USER, "session": LONG_SESSION})
    yield replay({"user": HEAVY_USER, "conversation": LONG_CONVERSATION})
    yield replay({"user": LIGHT_USER})
    for label, selector in (
        ("of the heavy user", {"user": HEAVY_USER}),
        ("of a light user", {"user": LIGHT_USER}),
        ("of one user and agent", dict(OWNER)),
        ("of the long session", {"stream": context.session}),
    ):
        yield history(selector, label=label)
        yield state(selector | now, label=label)
