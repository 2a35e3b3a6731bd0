"""`mnemolog people`: list, show, export, hold or erase all data about a person."""

from __future__ import annotations

import argparse
import asyncio
import json
import shlex
import sys
from pathlib import Path
from typing import Any

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.past.earlier import earlier
from mnemolog.cli.terminal.options import as_json, common, runtime, sub, verbs
from mnemolog.cli.terminal.tables import escaped
from mnemolog.domain.person_copy import changeable, completed, page
from mnemolog.domain.ports.people import KnownPerson
from mnemolog.domain.ports.usage import UsageScope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Rejected
from mnemolog.domain.values.times import to_text
from mnemolog.runtime.deployment import audited, operator
from mnemolog.runtime.operator import ACTOR, CommandRejected, Operator
from mnemolog.runtime.operator_reads import shown
from mnemolog.runtime.process.clock import now
from mnemolog.runtime.process.progress_bar import Bar
from mnemolog.runtime.retention.people import ErasablePeople
from mnemolog.runtime.settings.settings import Settings

_PAGE = 1_000
_LOOK = 0.1


async def people(settings: Settings, options: argparse.Namespace) -> int:
    """Run the command; return the exit code. What it has shown is recorded in the usage log."""
    if options.verb == "list":
        async with operator(settings) as held:
            count = await _list(ErasablePeople(held.propose, held.people), options)
        await shown(settings, {options.tenant: count} if count else {})
        return 0
    code = await _one(settings, options)
    if options.verb in {"show", "export"}:
        await shown(settings, {options.tenant: 1}, UsageScope(invoker=options.user))
    return code


async def _one(settings: Settings, options: argparse.Namespace) -> int:
    async with operator(settings) as held:
        found = ErasablePeople(held.propose, held.people)
        if options.verb == "release":
            if not await found.release(options.tenant, ACTOR, options.user):
                message = f"{options.user} is not held"
                raise CommandRejected(message)
            sys.stdout.write(f"{options.user} is released\n")
            return 0
        person = await found.person(options.tenant, options.user)
        if not person.known:
            message = f"nothing is kept of {options.user}"
            raise CommandRejected(message)
        match options.verb:
            case "show":
                _put(None, _said(person, as_json=options.json))
            case "export":
                copy = await found.copy(options.tenant, options.user)
                async with audited(settings) as here:
                    ids = changeable(copy)
                    selection = await FactIndex(operator.store, here.partitions).streams(options.tenant, ids)
                    copy = completed(
                        copy, await earlier(selection.reader(here.log), list(selection.partitions), options.tenant, ids)
                    )
                text = page(copy) if options.text else json.dumps(copy, ensure_ascii=False, indent=2) + "\n"
                _put(options.out, text)
            case "hold":
                await found.hold(options.tenant, ACTOR, options.user, options.reason)
                sys.stdout.write(
                    f"{options.user} is held: no data about this person is deleted until the hold is released\n"
                )
            case _:
                return await _erase(settings, held, found, options)
    return 0


async def _list(found: ErasablePeople, options: argparse.Namespace) -> int:
    """Print the people; return how many there are."""
    after, count = "", 0
    while some := await found.people(options.tenant, after, _PAGE):
        for one in some:
            plain = one._asdict()
            counts = ", ".join(f"{count} {name}" for name, count in plain.items() if name != "user" and count)
            text = json.dumps(plain, ensure_ascii=False) if options.json else f"{one.user}: {counts}"
            sys.stdout.write(f"{escaped(text)}\n")
        after, count = some[-1].user, count + len(some)
    return count


async def _erase(settings: Settings, held: Operator, found: ErasablePeople, options: argparse.Namespace) -> int:
    """Erase a person, and wait until the facts are gone; with `--receipt`, write the proof."""
    from mnemolog.cli.audit.proof import prove
    from mnemolog.runtime.retention.auditor_key import load_key

    if options.receipt is not None:
        load_key(settings)  # checks the key now, because afterwards it would be too late
    begun = now()
    erased = await found.erase(options.tenant, ACTOR, options.user)
    if isinstance(erased, Rejected):
        raise CommandRejected(erased.detail)
    with Bar() as bar:
        while waiting := [one for one in await held.due.hidden_of(options.tenant) if one.since >= begun]:
            bar.tell("hidden and being erased", len(waiting), 0)
            await asyncio.sleep(_LOOK)
    counts = erased._asdict()
    said = ", ".join(f"{count} {name}" for name, count in counts.items() if name != "id" and count) or "nothing yet"
    sys.stdout.write(json.dumps(counts) + "\n" if options.json else f"erased: {said} (erasure {erased.id})\n")
    if any(note.id == erased.id for note in await held.people.notes(options.tenant, options.user)):
        sys.stderr.write(
            f"not all: what `mnemolog people show {shlex.quote(options.user)}` still lists is shared with somebody"
            " under a legal hold; the server erases it when that hold is released. There is no receipt before.\n"
        )
        return 1
    if options.receipt is None:
        return 0
    named = argparse.Namespace(stream=f"{options.tenant}/person/{erased.id}", event=None, out=options.receipt)
    return await prove(settings, named)


def _said(person: KnownPerson, *, as_json: bool) -> str:
    if as_json:
        return json.dumps(_plain(person), ensure_ascii=False, indent=2) + "\n"
    lines = [person.user]
    if person.hold is not None:
        why = f": {person.hold.reason}" if person.hold.reason else ""
        lines.append(f"  held since {to_text(person.hold.created)}{why}")
    lines += [f"  {kept.agent}: {kept.memories} memories, {kept.messages} messages" for kept in person.agents]
    lines += [f"  memory space {space.id} {space.description or ''}".rstrip() for space in person.spaces]
    for one in person.sessions:
        lines.append(
            f"  session {one.id} of {one.owner}, {len(one.said)} events" + ("" if one.own else " of this person")
        )
    lines += [f"  {one.kind} {one.id}" for one in person.credentials]
    return "\n".join(lines) + "\n"


def _plain(person: KnownPerson) -> dict[str, Any]:
    rows = {name: getattr(person, name) for name in ("agents", "spaces", "sessions", "credentials")}
    plain = {name: [row._asdict() for row in found] for name, found in rows.items()}
    return {"user": person.user, "hold": person.hold and person.hold._asdict(), **plain}


def _put(out: Path | None, text: str) -> None:
    if out is None:
        sys.stdout.writelines(f"{escaped(line)}\n" for line in text.removesuffix("\n").split("\n"))
        return
    try:
        out.write_text(text, "utf-8")
    except OSError as error:
        message = f"{out} cannot be written: {error.strerror}"
        raise Unavailable(message) from None


def add_people(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog people`."""
    group = verbs(parser)
    for verb, what in (
        ("list", "list everybody about whom data is stored, and how much"),
        ("show", "show what is stored about a person: agents, memory spaces, sessions, credentials"),
        ("export", "export everything that is stored about a person, to hand over"),
        ("hold", "put a person under a legal hold: nothing is deleted, also not by retention"),
        ("release", "end a person's legal hold"),
        ("erase", "erase everything about a person, and revoke the person's credentials"),
    ):
        command = sub(group, verb, what)
        if verb != "list":
            command.add_argument("user", help="the person's name, as agents and memory spaces use it")
        command.add_argument("--tenant", required=True, help="the person's tenant")
        if verb == "export":
            command.add_argument("--text", action="store_true", help="readable text instead of JSON")
            command.add_argument("--out", type=Path, metavar="FILE", help="where to write (default: print)")
        if verb == "hold":
            command.add_argument("--reason", help="the reason, such as a case number")
        if verb == "erase":
            command.add_argument("--receipt", type=Path, metavar="FILE", help="write a signed proof here")
            command.add_argument(
                "--key", dest="audit_key", metavar="FILE", help="the auditor's key for it, from `audit sign`"
            )
        if verb in {"list", "show", "erase"}:
            as_json(command, "JSON Lines" if verb == "list" else "JSON")
        common(command)
        runtime(command, "where it is")
        command.set_defaults(run=_run, verb=verb)


def _run(settings: Settings, options: argparse.Namespace) -> int:
    return asyncio.run(people(settings, options))
