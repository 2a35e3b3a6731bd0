"""`mnemolog erase`: erase something at once, without a grace period."""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections.abc import Sequence

from mnemolog.cli.terminal.options import bind_command, sub, verbs
from mnemolog.domain.aggregates.memory import Owner
from mnemolog.domain.erasure.owner import EraseOwner
from mnemolog.domain.erasure.ranges import Erase, EraseRange, EraseTarget, ThingTarget
from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.ports.retention import Hidden
from mnemolog.domain.ports.usage import UsageWanted
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.streams import own_id
from mnemolog.runtime.deployment import operator
from mnemolog.runtime.operator import CommandRejected, Operator, envelope_of
from mnemolog.runtime.process.progress_bar import Bar
from mnemolog.runtime.retention.tenant_erasure import without_names
from mnemolog.runtime.settings.settings import Settings

_LOOK = 0.05

_PAGE = 500


async def erase(settings: Settings, options: argparse.Namespace) -> int:
    """Erase what the command line names, and wait until it is gone from the facts; return the exit code."""
    async with operator(settings) as held:
        if options.dry_run:
            counts = await _would_go(held, options)
        else:
            with Bar() as bar:
                counts = await _erased(held, options, bar)
    verb = "would go" if options.dry_run else "erased"
    if options.json:
        sys.stdout.write(json.dumps({"tenant": options.tenant, verb.replace(" ", "_"): counts}, indent=2) + "\n")
    else:
        sys.stdout.writelines(f"{count} {what} {verb}\n" for what, count in counts.items())
    return 0


async def _would_go(held: Operator, options: argparse.Namespace) -> dict[str, int]:
    tenant, queries = options.tenant, held.queries
    match options.kind:
        case "tenant" | "owner":
            wanted = Filter(options.agent, options.invoker) if options.kind == "owner" else Filter()
            counts = {
                "memories": await queries.count_memories(tenant, wanted),
                "messages": await queries.count_messages(tenant, wanted),
            }
            if options.kind == "tenant":
                counts["spaces"] = await queries.count_spaces(tenant)
            counts["usage records"] = await held.usage.count(UsageWanted(tenant, wanted.agent, wanted.invoker))
            return counts
        case kind:
            return {kind: sum([await queries.live(tenant, kind, identifier) for identifier in options.ids])}


async def _erased(held: Operator, options: argparse.Namespace, bar: Bar) -> dict[str, int]:
    match options.kind:
        case "tenant":
            return await _tenant(held, options.tenant, bar)
        case "owner":
            await _owner(held, options.tenant, options.agent, options.invoker, bar)
            return {"owner": 1}
        case kind:
            for identifier in options.ids:
                await _thing(held, options.tenant, kind, identifier, bar)
            return {kind: len(options.ids)}


async def _thing(held: Operator, tenant: str, kind: str, identifier: str, bar: Bar) -> None:
    target = ThingTarget.model_validate({"kind": kind, "id": identifier})
    await held.submit(tenant, Erase(target=target))
    await _gone(held, tenant, kind, identifier, bar)


async def _owner(held: Operator, tenant: str, agent: str, invoker: str, bar: Bar) -> None:
    accepted = await held.submit(tenant, EraseOwner(target=Owner(agent=agent, invoker=invoker)))
    await _gone(held, tenant, "owner", own_id(accepted.facts[0].stream), bar)


async def _gone(held: Operator, tenant: str, kind: str, identifier: str, bar: Bar) -> None:
    """Wait until hidden data has been erased. The sequencer does that in steps."""
    looked = 0
    while await held.due.pending(tenant, kind, identifier):
        looked += 1
        bar.tell(f"{kind} {identifier} is hidden and being erased; looked", looked, 0)
        await asyncio.sleep(_LOOK)


async def _tenant(held: Operator, tenant: str, bar: Bar) -> dict[str, int]:
    """Erase all owners, then all memory spaces, then what was hidden before.

    Raises CommandRejected if there was nothing.
    """
    counts = {"owners": 0, "spaces": 0, "usage records": 0, "hidden before": 0}
    while owners := await _owners(held, tenant):
        for agent, invoker in owners:
            await _owner(held, tenant, agent, invoker, bar)
        counts["owners"] += len(owners)
    while spaces := await held.due.spaces(tenant, _PAGE):
        for space in spaces:
            await _thing(held, tenant, "space", space, bar)
        counts["spaces"] += len(spaces)
    counts["usage records"] = await without_names(held.usage, tenant)
    for hidden in await held.due.hidden_of(tenant):
        if await held.due.pending(tenant, hidden.kind, hidden.id):  # events are erased with their session
            await _hidden(held, hidden, bar)
            counts["hidden before"] += 1
    if not any(counts.values()):
        message = "there is nothing of this tenant"
        raise CommandRejected(message)
    return counts


async def _hidden(held: Operator, hidden: Hidden, bar: Bar) -> None:
    """Erase hidden data before its grace period ends. Also continue an erasure that was interrupted."""
    kind = "contents" if hidden.kind == "space" else hidden.kind
    target = EraseTarget.model_validate({"kind": kind, "id": hidden.id})
    (outcome,) = await held.propose([envelope_of(hidden.tenant, EraseRange(target=target))])
    match outcome.result:
        case Rejected(reason=reason, detail=why) if reason is not Reason.NOT_FOUND:  # NOT_FOUND: erased meanwhile
            raise CommandRejected(why)
    await _gone(held, hidden.tenant, hidden.kind, hidden.id, bar)


async def _owners(held: Operator, tenant: str) -> Sequence[tuple[str, str]]:
    """Return some of the owners that still have data."""
    memories = await held.queries.memories(tenant, Filter(), 0, _PAGE)
    messages = await held.queries.messages(tenant, Filter(), 0, _PAGE)
    found = [(row["agent"], row["invoker"]) for row in memories]
    found += [(row["agent"], row["invoker"]) for row in messages]
    return list(dict.fromkeys(found))


def add_erase(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog erase`."""
    group = verbs(parser, "WHAT")
    for kind, what in (
        ("memory", "memories by their ids"),
        ("message", "messages by their ids"),
        ("session", "sessions by their ids, with their events"),
        ("space", "memory spaces by their ids, with their sessions"),
    ):
        command = sub(group, kind, what)
        command.add_argument("ids", nargs="+", metavar="ID", type=str.lower, help="what to erase")
        command.add_argument("--tenant", required=True, help="the tenant of the data")
        _erasing(command, kind)
    owner = sub(group, "owner", "all memories and messages of one agent and invoker")
    owner.add_argument("agent", help="the agent")
    owner.add_argument("invoker", help="the invoker")
    owner.add_argument("--tenant", required=True, help="the tenant of the data")
    _erasing(owner, "owner")
    tenant = sub(group, "tenant", "all memories, messages and memory spaces of a tenant; credentials and policy stay")
    tenant.add_argument("tenant", help="the tenant")
    _erasing(tenant, "tenant")


def _erasing(command: argparse.ArgumentParser, kind: str) -> None:
    command.add_argument("--dry-run", action="store_true", help="only show what would be erased")
    bind_command(command, _run_erase, kind=kind)


def _run_erase(settings: Settings, options: argparse.Namespace) -> int:

    return asyncio.run(erase(settings, options))
