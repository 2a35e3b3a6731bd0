"""Load one team's data, run every route, command and MCP tool, and exit with 1 if a step breaks a bound (Linux)."""

from __future__ import annotations

import argparse
import signal
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.team.bounds import Row
from bench.team.completeness import find_gaps
from bench.team.deployment import Deployment
from bench.team.phases import PHASES
from bench.team.phases.commands import OTHER_TENANT
from bench.team.runner import Runner
from bench.team.steps import Context
from bench.team.table import write_row


def main() -> int:
    """Run the phases, and print the faults."""
    options = _parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    faults = find_gaps()
    rows = _run_phases(options)
    faults += [f"{row.name}: {fault}" for row in rows for fault in row.faults]
    print(f"\n{len(rows)} steps, {len(faults)} faults. The measurements are in {options.table}.", *faults, sep="\n")
    return int(bool(faults))


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.team", description=__doc__)
    add = parser.add_argument
    add("--runtime", choices=("embedded", "kafka"), default="embedded")
    add("--scale", type=float, default=1.0, help="1 means 300 users and 150 MB of events")
    add("--until", choices=list(PHASES), help="stop after this phase")
    add("--untimed", action="store_true", help="ignore delays and missing progress, for a busy machine")
    add("--table", type=Path, help="the file for the measurements (default: build/team-RUNTIME.tsv)")
    add("--folder", type=Path, help="a new folder in which to keep the data and logs (default: a temporary one)")
    add("--kafka", metavar="SERVERS", help="use this broker instead of starting one")
    add("--mnemolog", type=Path, metavar="PROGRAM", help="measure the `mnemolog` command of another installation")
    options = parser.parse_args()
    options.table = options.table or Path(f"build/team-{options.runtime}.tsv")
    return options


def _run_phases(options: argparse.Namespace) -> list[Row]:
    rows = []
    with ExitStack() as exits:
        options.table.parent.mkdir(parents=True, exist_ok=True)
        table = exits.enter_context(options.table.open("w", encoding="utf-8", newline=""))
        deployment, context = _start(exits, options)
        runner = Runner(deployment, context, timed=not options.untimed)
        for name, phase in PHASES.items():
            for step in phase(context):
                if row := runner.run(step):
                    write_row(table, row)
                    rows.append(row)
            if name == options.until:
                break
    return rows


def _start(exits: ExitStack, options: argparse.Namespace) -> tuple[Deployment, Context]:
    if options.folder:
        options.folder.mkdir(parents=True)
    folder = options.folder or Path(exits.enter_context(TemporaryDirectory(prefix="mnemolog-team-")))
    program = [str(options.mnemolog.absolute())] if options.mnemolog else [sys.executable, "-m", "mnemolog.runtime.cli"]
    deployment = Deployment(exits, program, folder.resolve())
    context = Context(options.runtime == "kafka", options.scale, deployment.url, deployment.settings)
    if context.on_kafka:
        deployment.start_workers(options.kafka)
    deployment.restart_server()

    context.token = deployment.create_token("operator", "program", "auditor", "admin", "eraser")
    context.publisher_token = deployment.create_token("publisher")
    context.other_tenant_token = deployment.create_token("importer", tenant=OTHER_TENANT)
    deployment.http.headers["Authorization"] = f"Bearer {context.token}"
    return deployment, context


if __name__ == "__main__":
    sys.exit(main())
