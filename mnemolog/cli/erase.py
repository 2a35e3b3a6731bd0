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
from mnemolog.runtime.bootstrap import open_services
from mnemolog.runtime.deployment import deployment
from mnemolog.runtime.operator import operator_context
from mnemolog.runtime.process.progress_bar import ProgressBar
from mnemolog.runtime.settings.settings import Settings
from mnemolog.service.context import Context
from mnemolog.service.erasure import Erasure, ErasureRequest
from mnemolog.service.errors import ServiceError
from mnemolog.service.models import parse_request
from mnemolog.service.services import Services


async def erase(settings: Settings, options: argparse.Namespace) -> int:
    """Erase what the command line names, and wait until it is gone from the facts; return the exit code."""
    ctx, requests = operator_context(options.tenant), _parse_requests(options)
    async with open_services(settings, deployment(settings)) as services:
        along = {one for request in requests for one in await services.erasures.find_taken_along(ctx.tenant, request)}
        requests = [request for request in requests if request.id not in along]
        learned = {"learned memories": len(along)} if along else {}
        if options.dry_run:
            _print_counts(options, "would go", await _preview(services, ctx, requests) | learned)
            return 0
        *_, last = [await services.erasures.erase(ctx, request) for request in requests]
        await wait_for_eraser(services, ctx)
    counts = _count_tenant(last) if options.kind == "tenant" else {options.kind: len(requests)} | learned
    _print_counts(options, "erased", counts, **last.model_dump(include={"reason", "left", "held"}, exclude_unset=True))
    if last.reason == "hold":
        names = escape_controls(", ".join(last.held))
        sys.stderr.write(f"not all: the legal hold of {names} keeps the rest; run this again when it is released\n")
    elif not last.done:
        sys.stderr.write("not all: the routers, sequencers or projectors are behind; run this again\n")
    return 0 if last.done else 1


async def wait_for_eraser(services: Services, ctx: Context) -> None:
    """Wait until what is being erased has left the facts."""
    with ProgressBar() as bar:
        async for waiting in services.erasures.follow_eraser(ctx):
            bar.update("hidden and being erased", waiting, 0)


def _parse_requests(options: argparse.Namespace) -> Sequence[ErasureRequest]:
    fields = {name: getattr(options, name, None) for name in ("kind", "agent", "invoker")}
    return [parse_request(ErasureRequest, fields | {"id": one}) for one in getattr(options, "ids", [None])]


async def _preview(services: Services, ctx: Context, requests: Sequence[ErasureRequest]) -> dict[str, int]:
    first, *_ = previews = [await services.erasures.preview(ctx, request) for request in requests]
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
