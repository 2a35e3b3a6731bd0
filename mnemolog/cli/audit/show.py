"""`mnemolog audit …`: the options of all its commands, and the three that only read.

`mnemolog audit replay`: the state of a stream, an owner or a tenant as it was at a time or a position.

`mnemolog audit show`: the history of a stream, of an owner, or of what one command did.

`mnemolog audit usage`: who read what, when and how often.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

from mnemolog.audit.log_reader import AuditSubject, collect_records
from mnemolog.audit.past.being_erased import HidingReader
from mnemolog.audit.past.history import HistoryEntry, history, lines, select_owned_facts
from mnemolog.audit.past.state_at import LostEntry, Moment, PastRow, PastState, replay_state
from mnemolog.cli.operator.deployment import deployment, open_audit_log
from mnemolog.cli.operator.reads import record_reads
from mnemolog.cli.terminal.moments import instant, moment
from mnemolog.cli.terminal.options import (
    Subcommands,
    add_common_options,
    add_json_option,
    add_runtime_option,
    add_subcommand,
    add_verbs,
)
from mnemolog.cli.terminal.tables import escape_controls
from mnemolog.cli.terminal.tenant import find_only_tenant
from mnemolog.domain.aggregates.session import SessionCreated
from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.usage import UsageFilter, UsageRecord, UsageScope
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.streams import stream, tenant_of
from mnemolog.domain.values.times import to_text
from mnemolog.process.progress_bar import ProgressBar
from mnemolog.projections.projector import project
from mnemolog.server.ports import AuditLog
from mnemolog.settings.settings import BadConfiguration, Settings
from mnemolog.workers.log.sqlite import SqliteLog


async def replay(settings: Settings, options: argparse.Namespace) -> int:
    """Print what could be read then, and what of it has been erased since; return 1 if there was nothing."""
    if options.stream is None and options.tenant is None:
        options.tenant = find_only_tenant(settings)
    subject, moment = _parse_question(options)
    with ProgressBar() as bar:
        async with open_audit_log(settings) as audit_log:
            state = await replay_state(audit_log.log, audit_log.partitions, subject, moment, project, bar.update)
    tenant = options.tenant or tenant_of(options.stream or "")
    await record_reads(settings, {tenant: len(state.rows)} if tenant and state.rows else {}, _make_usage_scope(options))
    if options.json:
        for document in [*(row.to_json() for row in state.rows), *(lost.to_json() for lost in state.lost)]:
            sys.stdout.write(escape_controls(json.dumps(document, ensure_ascii=False)) + "\n")
    else:
        sys.stdout.write(_format_state(state))
    return 0 if state.rows or state.lost else 1


def _make_usage_scope(options: argparse.Namespace) -> UsageScope:
    return UsageScope(options.agent, options.invoker, options.stream)


def _parse_question(options: argparse.Namespace) -> tuple[AuditSubject, Moment]:
    as_of = moment("--as-of", options.as_of, until=True)
    owner = (options.tenant, options.agent, options.invoker)
    if options.stream is not None and owner == (None, None, None):
        return AuditSubject(stream=options.stream), as_of
    tenant, agent, invoker = owner
    if options.stream is None and tenant is not None and agent is None and invoker is None:
        return AuditSubject(tenant=tenant), as_of
    if options.stream is None and tenant is not None and agent is not None and invoker is not None:
        return AuditSubject(owner=(tenant, agent, invoker)), as_of
    message = "name a stream or an id, or --tenant, or an owner: --tenant with --agent and --invoker"
    raise BadConfiguration(message)


def _format_state(state: PastState) -> str:
    lines = [_format_row(row) for row in state.rows] + [_format_lost(lost) for lost in state.lost]
    return "".join(f"{escape_controls(line)}\n" for line in lines) or "there was nothing then\n"


def _format_row(row: PastRow) -> str:
    document = row.to_json()
    kind = document.pop("kind")
    identifier = document.pop("id", row.key.rpartition("/")[2])
    return f"{kind:<8} {identifier}  {canonical_json.text({k: v for k, v in document.items() if v is not None})}"


def _format_lost(lost: LostEntry) -> str:
    erasure = lost.erased
    presence = "was there" if lost.sure else "may have been there"
    subject = lost.subject if lost.subject in lost.stream else f"{lost.stream} {lost.subject}"
    owner_remark = "" if lost.owned else ", whose is not known any more"
    return (
        f"erased   {subject}  {presence}{owner_remark};"
        f" erased {to_text(erasure.time)} by {erasure.actor} (command {erasure.command})"
    )


_ERASURE_TYPES = {name for name, kind in FACTS.items() if issubclass(kind, Erased)}


async def show(settings: Settings, options: argparse.Namespace) -> int:
    """Print the matching entries, oldest first; return 1 if there are none."""
    if options.agent and options.invoker and options.tenant is None:
        options.tenant = find_only_tenant(settings)
    subject = parse_subject(options)
    async with open_audit_log(settings) as audit_log:
        entries, ownerless_count = await _read_entries(audit_log, subject)
    await record_reads(settings, Counter(tenant_of(entry.stream) for entry in entries), _make_usage_scope(options))
    for entry in entries:
        entry_lines = [json.dumps(entry.to_json(), ensure_ascii=False)] if options.json else lines(entry)
        sys.stdout.writelines(f"{escape_controls(line)}\n" for line in entry_lines)
    if ownerless_count:
        noun = "streams" if ownerless_count > 1 else "stream"
        sys.stderr.write(
            f"{ownerless_count} {noun} in this owner's slot erased to the end: whose is not known any more\n"
        )
    if not entries:
        sys.stderr.write("the log has no facts about this\n")
        return 1
    return 0


def parse_subject(options: argparse.Namespace) -> AuditSubject:
    """Return what the options ask about. Raises BadConfiguration unless it is exactly one thing."""
    owner = (options.tenant, options.agent, options.invoker)
    is_given = [options.stream is not None, any(part is not None for part in owner), options.command is not None]
    if sum(is_given) != 1:
        message = "name one thing: a stream or an id, --command, or --user with --agent"
        raise BadConfiguration(message)
    if not is_given[1]:
        return AuditSubject(stream=options.stream, command=options.command)
    tenant, agent, invoker = owner
    if tenant is None or agent is None or invoker is None:
        message = "name both --user and --agent (most data has --agent assistant), and --tenant if there are several"
        raise BadConfiguration(message)
    return AuditSubject(owner=(tenant, agent, invoker))


async def _read_entries(audit_log: AuditLog, subject: AuditSubject) -> tuple[Sequence[HistoryEntry], int]:
    partitions = subject.partitions(audit_log.partitions)
    if subject.command is not None:
        return await _read_command_entries(audit_log, partitions, subject.command), 0
    if subject.stream is not None and "/" in subject.stream and isinstance(audit_log.log, SqliteLog):
        return await _read_stream_entries(audit_log.log, subject.stream), 0
    reader = HidingReader(audit_log.log)
    records = await collect_records(reader, partitions, subject.wants)
    await reader.caught_up(partitions)
    if subject.owner is not None:
        owned_records, ownerless_count = select_owned_facts(records, *subject.owner[1:])
        return history(owned_records, reader), ownerless_count
    return [entry for entry in history(records, reader) if entry.took or subject.names(entry.stream, entry.subject)], 0


async def _read_stream_entries(log: SqliteLog, name: str) -> Sequence[HistoryEntry]:
    """Return a stream's entries. Read only this stream, and the facts that may hide its entries."""
    records = _select_present(await log.stream(name))
    reader = HidingReader(log)
    reader.learn([*records, *await log.list_owner_erasures(tenant_of(name))])
    for fact in (decode_fact(record, linked=False) for record in records):
        if isinstance(fact.payload, SessionCreated):
            reader.learn(await log.stream(stream(fact.tenant, "space", fact.payload.space)))
    return history(records, reader)


async def _read_command_entries(audit_log: AuditLog, partitions: Sequence[int], command: str) -> Sequence[HistoryEntry]:
    """Return the changes by a command. Its streams are read whole, because a change also shows the earlier value."""

    def is_touched(record: FactRecord) -> bool:
        if not record.value or "stream" not in record.headers:
            return False
        erased_by_command = record.headers["ce_type"] in _ERASURE_TYPES and command.encode() in record.value
        return erased_by_command or record.headers["command"] == command

    streams = {record.headers["stream"] for record in await collect_records(audit_log.log, partitions, is_touched)}
    reader = HidingReader(audit_log.log)
    records = await collect_records(reader, partitions, lambda record: record.headers.get("stream") in streams)
    await reader.caught_up(partitions)
    return [entry for entry in history(_select_present(records), reader) if entry.command == command]


def _select_present(records: Iterable[FactRecord]) -> list[FactRecord]:
    return [record for record in records if record.value is not None]


_DEFAULT_LIMIT = 1_000


async def show_usage(settings: Settings, options: argparse.Namespace) -> int:
    """Print the newest matching records, oldest first; return 1 if there are none."""
    selection = UsageFilter(
        options.tenant,
        options.agent,
        options.invoker,
        options.stream,
        options.actor,
        None if options.since is None else instant("--since", options.since),
        _parse_period_end(options),
    )
    limit = _DEFAULT_LIMIT if options.limit is None else options.limit
    if limit < 1:
        message = f"--limit must be 1 or more, not {limit}"
        raise BadConfiguration(message)
    async with deployment(settings).usage() as usage:
        records = await usage.records(selection, limit)
        omitted_count = await usage.count(selection) - len(records) if len(records) == limit else 0
    for record in records:
        text = json.dumps(record.to_json(), ensure_ascii=False) if options.json else _format_usage_line(record)
        sys.stdout.writelines(f"{escape_controls(line)}\n" for line in text.split("\n"))
    if omitted_count > 0:
        sys.stderr.write(f"{omitted_count} older records are not shown; see --limit\n")
    if not records:
        sys.stderr.write("nobody has read anything of this kind\n")
        if settings.runtime == "embedded":
            sys.stderr.write("(a program that opens the folder itself records its reads only with MNEMOLOG_USAGE)\n")
        return 1
    return 0


def _format_usage_line(record: UsageRecord) -> str:
    scope = record.scope
    parts = [("agent", scope.agent), ("invoker", scope.invoker), ("", scope.stream)]
    scope_text = " ".join(f"{name} {text}".strip() for name, text in parts if text is not None) or "the whole tenant"
    times = to_text(record.first)[:19] + "Z" + ("" if record.calls == 1 else f" … {to_text(record.last)[11:19]}Z")
    query_lines = "".join(f"\n  {query}" for query in record.queries)
    counts = f"{record.calls} calls, {record.found} found"
    return f"{times}  {record.tenant}  {record.actor}  {record.action} of {scope_text}: {counts}{query_lines}"


def _parse_period_end(options: argparse.Namespace) -> int | None:
    """Return the end of the period in µs, exclusive."""
    if options.until is not None:
        return instant("--until", options.until, until=True) + 1
    return None if options.before is None else instant("--before", options.before)


def add_audit(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog audit`."""
    group = add_verbs(parser)
    _add_show_command(group)
    _add_verify_command(group)
    _add_replay_command(group)
    _add_export_command(group)
    _add_import_command(group)
    _add_sign_command(group)
    _add_prove_command(group)
    _add_usage_command(group)


def _add_verb(group: Subcommands, name: str, summary: str) -> argparse.ArgumentParser:
    command = add_subcommand(group, name, summary)
    add_common_options(command)
    add_runtime_option(command, "where the log is")
    return command


def _add_owner_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("--tenant", help="whose data")
    command.add_argument("--agent", help="the agent")
    command.add_argument("--invoker", metavar="USER", help="the person; also called --user")


def _add_show_command(group: Subcommands) -> None:
    command = _add_verb(group, "show", "the history of a stream, an owner or a command: when, who, what changed")
    command.add_argument(
        "stream",
        nargs="?",
        metavar="STREAM",
        help="a stream's name, or the id of a memory, session, space, message or message group",
    )
    command.add_argument("--command", metavar="ID", help="what the command with this id did")
    _add_owner_options(command)
    add_json_option(command, "JSON Lines")
    command.set_defaults(run=_run_show)


def _run_show(settings: Settings, options: argparse.Namespace) -> int:

    return asyncio.run(show(settings, options))


def _add_verify_command(group: Subcommands) -> None:
    command = _add_verb(
        group, "verify", "check the log, decide its commands again, and compare views and vectors with it"
    )
    command.add_argument("--embed", action="store_true", help="embed every text again and compare the vectors too")
    command.add_argument("--heads", type=Path, metavar="FOLDER", help="compare with the signed heads in this folder")
    command.add_argument("--trust", metavar="KEY", help="the public key that the heads are signed with, in hex")
    command.add_argument(
        "--jobs",
        type=int,
        metavar="N",
        help="number of processes (default: one for each core)",
    )
    command.add_argument(
        "--resume", type=Path, metavar="FILE", help="store the progress here, to continue after an interruption"
    )
    add_json_option(command)
    command.set_defaults(run=_run_verify)


def _run_verify(settings: Settings, options: argparse.Namespace) -> int:
    from mnemolog.cli.audit.verify import verify

    return asyncio.run(verify(settings, options))


def _add_replay_command(group: Subcommands) -> None:
    command = _add_verb(group, "replay", "the state of a stream, an owner or a tenant as it was at a moment")
    command.add_argument("stream", nargs="?", metavar="STREAM", help="a stream's name or the id of something in it")
    command.add_argument(
        "--as-of", required=True, metavar="MOMENT", help="a time, all of a day, or a position as `audit show` prints it"
    )
    _add_owner_options(command)
    add_json_option(command, "JSON Lines")
    command.set_defaults(run=_run_replay)


def _run_replay(settings: Settings, options: argparse.Namespace) -> int:

    return asyncio.run(replay(settings, options))


def _add_export_command(group: Subcommands) -> None:
    command = _add_verb(group, "export", "write the facts as JSON Lines: a backup, a move, or a part for an auditor")
    command.add_argument("folder", type=Path, metavar="FOLDER", help="where to write; created if missing")
    command.add_argument("--stream", metavar="STREAM", help="only this stream, by its name or the id at its end")
    _add_owner_options(command)
    command.add_argument("--since", metavar="MOMENT", help="only what happened from this time or position on")
    command.add_argument("--until", metavar="MOMENT", help="only what happened by this time or position")
    command.set_defaults(run=_run_export)


def _run_export(settings: Settings, options: argparse.Namespace) -> int:
    from mnemolog.cli.audit.export import write

    return asyncio.run(write(settings, options))


def _add_import_command(group: Subcommands) -> None:
    command = _add_verb(group, "import", "make an export the log of an empty instance; interrupted, run it again")
    command.add_argument("folder", type=Path, metavar="FOLDER", help="the export")
    command.set_defaults(run=_run_import)


def _run_import(settings: Settings, options: argparse.Namespace) -> int:
    from mnemolog.cli.audit.export import take_in

    return asyncio.run(take_in(settings, options))


def _add_sign_command(group: Subcommands) -> None:
    command = _add_verb(group, "sign", "sign the heads of all slots once; mnemolog worker audit does it on a schedule")
    _add_signer_options(command)
    command.add_argument("--old-key", type=Path, metavar="FILE", help="the previous key, which confirms the new one")
    command.set_defaults(run=_run_sign)


def _add_signer_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("--key", dest="audit_key", metavar="FILE", help="the auditor's key; created if missing")
    command.add_argument("--heads", dest="audit_heads", metavar="FOLDER", help="where signed heads go")
    command.add_argument("--also", dest="audit_also", metavar="URLS", help="further places, as in the settings")


def _run_sign(settings: Settings, options: argparse.Namespace) -> int:
    from mnemolog.cli.audit.proof import sign

    return asyncio.run(sign(settings, options))


def _add_prove_command(group: Subcommands) -> None:
    command = _add_verb(
        group, "prove-erasure", "write a signed receipt that something was erased; 1 if any of it is left"
    )
    command.add_argument(
        "stream", metavar="STREAM", help="the id of what was erased, or a stream's name for all that was in it"
    )
    command.add_argument("--event", type=int, metavar="N", help="only the event of a session with this sequence id")
    command.add_argument("--key", dest="audit_key", metavar="FILE", help="the auditor's key")
    command.add_argument("--out", type=Path, metavar="FILE", help="where to write it (default: the terminal)")
    command.set_defaults(run=_run_prove)


def _run_prove(settings: Settings, options: argparse.Namespace) -> int:
    from mnemolog.cli.audit.proof import prove

    return asyncio.run(prove(settings, options))


def _add_usage_command(group: Subcommands) -> None:
    command = _add_verb(group, "usage", "the usage log: who read what, when and how often, hour by hour")
    _add_owner_options(command)
    command.add_argument("--stream", help="the id of a session or space, or the name of what an audit asked about")
    command.add_argument("--actor", help="a principal, such as client/planner")
    command.add_argument("--since", metavar="T", help="only records that began at this time or later")
    command.add_argument("--until", metavar="T", help="only records that began by this time; a day is all of it")
    command.add_argument("--before", metavar="T", help="only records that began before this time")
    command.add_argument("--limit", type=int, metavar="N", help="how many at most, the newest ones (default: 1000)")
    add_json_option(command, "JSON Lines")
    command.set_defaults(run=_run_usage)


def _run_usage(settings: Settings, options: argparse.Namespace) -> int:

    return asyncio.run(show_usage(settings, options))
