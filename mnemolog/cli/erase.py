"""`mnemolog erase`: erase something at once, without a grace period."""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections.abc import Sequence

from mnemolog.cli.terminal.options import add_subcommand, add_verbs, bind_command
from mnemolog.cli.terminal.tables import escape_controls
from mnemolog.cli.terminal.tenant import add_tenant_option
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.schema import Json
from mnemolog.runtime.connection import TenantCalls, connect
from mnemolog.runtime.process.progress_bar import ProgressBar
from mnemolog.runtime.settings.settings import Settings
from mnemolog.service.erasure import Erasure, ErasurePreview, ErasureRequest, TakenAlong
from mnemolog.service.errors import ServiceError
from mnemolog.service.models import parse_request


async def erase(settings: Settings, options: argparse.Namespace) -> int:
    """Erase what the command line names, and wait until it is gone from the facts; return the exit code."""
    requests = _parse_requests(options)
    async with connect(settings) as connection:
        calls, along = TenantCalls(connection, options.tenant), set[str]()
        for request in requests:
            along.update((await calls.fetch(TakenAlong, "erasures.list_taken_along", request)).ids)
        requests = [request for request in requests if request.get("id") not in along]
        learned = {"learned memories": len(along)} if along else {}
        if options.dry_run:
            _print_counts(options, "would go", await _preview(calls, requests) | learned)
            return 0
        *_, last = [await calls.fetch(Erasure, "erasures.erase", request) for request in requests]
        await wait_for_eraser(calls)
    counts = _count_tenant(last) if options.kind == "tenant" else {options.kind: len(requests)} | learned
    _print_counts(options, "erased", counts, **last.model_dump(include={"reason", "left", "held"}, exclude_unset=True))
    if last.reason == "hold":
        names = escape_controls(", ".join(last.held))
        sys.stderr.write(f"not all: the legal hold of {names} keeps the rest; run this again when it is released\n")
    elif not last.done:
        sys.stderr.write("not all: the routers, sequencers or projectors are behind; run this again\n")
    return 0 if last.done else 1


async def wait_for_eraser(calls: TenantCalls) -> None:
    """Wait until what is being erased has left the facts."""
    with ProgressBar() as bar:
        await calls.run("erasures.wait", {}, on_progress=bar.update)


def _parse_requests(options: argparse.Namespace) -> Sequence[Json]:
    """Return the arguments of each erasure. All are checked before the first is made."""
    fields = {name: getattr(options, name, None) for name in ("kind", "agent", "invoker")}
    ids = getattr(options, "ids", [None])
    return [parse_request(ErasureRequest, fields | {"id": identifier}).model_dump() for identifier in ids]


async def _preview(calls: TenantCalls, requests: Sequence[Json]) -> dict[str, int]:
    first, *_ = previews = [await calls.fetch(ErasurePreview, "erasures.preview", request) for request in requests]
    if first.kind not in {"owner", "tenant"}:
        return {first.kind: sum(any((one.memories, one.messages, one.sessions, one.spaces)) for one in previews)}
    spaces = {"spaces": first.spaces} if first.kind == "tenant" else {}
    return {"memories": first.memories, "messages": first.messages, **spaces, "usage records": first.usage_logs}


def _count_tenant(erased: Erasure) -> dict[str, int]:
    counts = {"owners": erased.owners, "spaces": erased.spaces}
    counts |= {"usage records": erased.usage_logs, "hidden before": erased.hidden_before}
    if erased.done and not any(counts.values()):
        raise ServiceError(Reason.NOT_FOUND, "there is nothing of this tenant")
    return counts


def _print_counts(options: argparse.Namespace, verb: str, counts: dict[str, int], **more: object) -> None:
    if options.json:
        document = {"tenant": options.tenant, verb.replace(" ", "_"): counts, **more}
        sys.stdout.write(json.dumps(document, indent=2) + "\n")
    else:
        sys.stdout.writelines(f"{count} {what} {verb}\n" for what, count in counts.items())


def add_erase(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog erase`."""
    group = add_verbs(parser, "WHAT")
    for kind, what in (
        ("memory", "memories by their ids"),
        ("message", "messages by their ids"),
        ("session", "sessions by their ids, with their events"),
        ("space", "memory spaces by their ids, with their sessions"),
    ):
        command = add_subcommand(group, kind, what)
        command.add_argument("ids", nargs="+", metavar="ID", type=str.lower, help="what to erase")
        add_tenant_option(command, "the tenant of the data")
        _add_erase_options(command, kind)
    owner = add_subcommand(group, "owner", "all memories and messages that one agent stores about one person")
    owner.add_argument("agent", help="the agent")
    owner.add_argument("invoker", metavar="user", help="the person")
    add_tenant_option(owner, "the tenant of the data")
    _add_erase_options(owner, "owner")
    tenant = add_subcommand(
        group, "tenant", "all memories, messages and memory spaces of a tenant; credentials and policy stay"
    )
    tenant.add_argument("tenant", help="the tenant")
    _add_erase_options(tenant, "tenant")


def _add_erase_options(command: argparse.ArgumentParser, kind: str) -> None:
    command.add_argument("--dry-run", action="store_true", help="only show what would be erased")
    bind_command(command, _run_erase, kind=kind)


def _run_erase(settings: Settings, options: argparse.Namespace) -> int:

    return asyncio.run(erase(settings, options))
