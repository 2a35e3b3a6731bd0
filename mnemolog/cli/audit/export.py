"""`mnemolog audit export` and `import`: move the log between runtimes."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from mnemolog.audit.log_reader import AuditSubject, collect_records
from mnemolog.audit.past.history import select_owned_facts
from mnemolog.audit.transfer.copying import import_facts
from mnemolog.audit.transfer.export import Chosen, ExportManifest, export, since, until
from mnemolog.cli.operator.deployment import deployment, open_audit_log
from mnemolog.cli.operator.reads import record_reads
from mnemolog.cli.terminal.moments import moment
from mnemolog.cli.terminal.tenant import find_only_tenant
from mnemolog.domain.ports.usage import UsageScope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.times import to_text
from mnemolog.process.clock import now
from mnemolog.process.progress_bar import ProgressBar
from mnemolog.server.ports import AuditLog
from mnemolog.settings.settings import BadConfiguration, Settings

_CHOICES = ("stream", "tenant", "agent", "invoker", "since", "until")
_LIMITS = {"since": since, "until": until}


async def write(settings: Settings, options: argparse.Namespace) -> int:
    """Export the facts that match the options."""
    if options.agent and options.invoker and options.tenant is None:
        options.tenant = find_only_tenant(settings)
    chosen = {name: value for name in _CHOICES if (value := getattr(options, name)) is not None}
    folder = _create_empty_folder(options.folder)
    with ProgressBar() as bar:
        async with open_audit_log(settings) as here:
            wanted = await _resolve_selection(here, chosen)
            manifest = ExportManifest(to_text(now()), chosen)
            await export(here.log, here.partitions, folder, manifest, wanted, bar.update)
    scope = UsageScope(options.agent, options.invoker, options.stream)
    await record_reads(settings, {options.tenant: manifest.facts} if options.tenant else None, scope)
    part = "" if manifest.whole else ", a part of the log"
    sys.stdout.write(f"{manifest.facts:,} facts in {folder}{part}\n")
    return 0


async def _resolve_selection(here: AuditLog, chosen: dict[str, str]) -> Chosen:
    about = AuditSubject(stream=chosen.get("stream"), tenant=chosen.get("tenant"))
    wanted: Chosen = about.wants
    if "agent" in chosen or "invoker" in chosen:
        if not {"tenant", "agent", "invoker"} <= chosen.keys() or "stream" in chosen:
            message = "an owner is a --tenant, an --agent and an --invoker, without --stream"
            raise BadConfiguration(message)
        about = AuditSubject(owner=(chosen["tenant"], chosen["agent"], chosen["invoker"]))
        records = await collect_records(here.log, about.partitions(here.partitions), about.wants)
        mine = {record.key for record in select_owned_facts(records, chosen["agent"], chosen["invoker"])[0]}
        wanted = lambda record: record.key in mine  # noqa: E731 -- like `about.wants`
    for name, limited in _LIMITS.items():
        if name in chosen:
            wanted = limited(moment(f"--{name}", chosen[name], until=name == "until"), wanted)
    return wanted


def _create_empty_folder(folder: Path) -> Path:
    try:
        folder.mkdir(parents=True, exist_ok=True)
        if not any(folder.iterdir()):
            return folder
        why = "it is not empty"
    except OSError as error:
        why = error.strerror or "it cannot be made"
    message = f"{folder} cannot take an export: {why}; name another folder"
    raise Unavailable(message)


async def take_in(settings: Settings, options: argparse.Namespace) -> int:
    """Import an export into the instance of these settings, which must be empty."""
    where = deployment(settings)
    with ProgressBar() as bar:
        async with where.import_log() as log:
            facts = await import_facts(log, where.partitions, options.folder, bar.update)
    sys.stdout.write(f"{facts:,} facts imported; the server makes views and vectors from them at its next start\n")
    return 0
