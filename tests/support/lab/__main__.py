"""`make network`: cut the network of a replicated deployment under load, and check the guarantees and the pauses.

The lab has three brokers, replicated Redis, two gateways and seven workers, in namespaces with no route to the outside.
It needs Linux, root, iproute2, nftables and Java, and HAProxy for the Sentinel scenarios. Run it on an idle machine.

A scenario takes two or three minutes. A part skips the scenarios that have passed, so run it again to resume.
Each scenario's history and symptoms are saved in the results folder, and so are the logs if it fails.
The exit code is 0 if all scenarios have passed, 1 if not, and 2 if the lab could not run.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from deploy.stack.kafka import CannotStart, libraries
from deploy.stack.redis_program import redis_program
from tests.support.lab.network import ISOLATE
from tests.support.lab.results import format_summary, has_passed, load_result
from tests.support.lab.scenarios import PARTS, parse_scenario
from tests.support.lab.shell import LabError, run, say

_ROOT = Path(__file__).parents[3]
_PROGRAMS = ["setpriv", "unshare", "mount", "ip", "nft", "sysctl", "java"]
_MAX_SECONDS = 300
"""With a longer fault, the workload's lists would outgrow one page."""
_SCENARIOS_PER_LAB = 8
"""`audit verify` reads the whole log after each scenario, so a new lab eventually becomes cheaper."""


def main(arguments=None):
    parser = _make_parser()
    options = parser.parse_args(arguments)
    if not 0 < options.seconds <= _MAX_SECONDS:
        parser.error(f"--seconds must be between 1 and {_MAX_SECONDS}")
    wanted = options.names or ["all" if options.list else "release"]
    names = dict.fromkeys(name for part in wanted for name in PARTS.get(part, [part]))
    try:
        scenarios = list(map(parse_scenario, names))
    except ValueError as error:
        parser.error(str(error))
    if options.list:
        sys.stdout.writelines(f"{scenario.name:28} {scenario.description}\n" for scenario in scenarios)
        return 0

    try:
        folder = (options.results or _name_results_folder()).resolve()
        if not options.summary:
            pending = [
                one for one in scenarios if one.name in wanted or not has_passed(folder, one.name, options.seconds)
            ]
            _run_scenarios(pending, folder, options)
    except (LabError, CannotStart) as error:
        say(f"the lab could not run: {error}")
        return 2
    except KeyboardInterrupt:
        say("interrupted; run the same command again to resume")
        return 2

    sys.stdout.write(f"\n{format_summary(folder, scenarios)}\nThe results are in {folder}\n")
    return 0 if all(has_passed(folder, scenario.name, options.seconds) for scenario in scenarios) else 1


def _make_parser():
    parser = argparse.ArgumentParser("make network", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parts = ", ".join(PARTS)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"a scenario, or a part: {parts} (default: release)")
    parser.add_argument("--list", action="store_true", help="list the scenarios; combination-N works with any seed")
    parser.add_argument("--summary", action="store_true", help="only print the table of the saved results")
    parser.add_argument("--seconds", type=int, default=90, help="how long each fault lasts (default: 90)")
    parser.add_argument("--patience", type=int, default=45, help="the longest acceptable pause (default: 45 seconds)")
    parser.add_argument("--results", type=Path, help="the results folder (default: build/network/COMMIT)")
    return parser


def _name_results_folder():
    """Name the folder after the commit, so that results of other code do not count."""
    return _ROOT / "build" / "network" / run("git", "-C", _ROOT, "describe", "--always", "--dirty").strip()


def _run_scenarios(pending, folder, options):
    """Run the scenarios in as many labs as they need. Raises LabError or CannotStart."""
    if pending:
        _check_machine(pending)
    folder.mkdir(parents=True, exist_ok=True)
    while pending:
        layout = pending[0].fault.redis_layout
        names = [scenario.name for scenario in pending if scenario.fault.redis_layout == layout][:_SCENARIOS_PER_LAB]
        for name in names:
            shutil.rmtree(folder / name, ignore_errors=True)
        say(f"starting a lab with the Redis layout `{layout}`; scenarios left: {len(pending)}")
        _run_lab(names, folder, options)
        pending = [
            scenario for scenario in pending if scenario.name not in names or not load_result(folder, scenario.name)
        ]


def _check_machine(scenarios):
    """Raise LabError if something is missing, and download the servers, because the lab has no network."""
    needs_haproxy = any(scenario.fault.redis_layout == "sentinel" for scenario in scenarios)
    missing = [program for program in _PROGRAMS + ["haproxy"] * needs_haproxy if not shutil.which(program)]
    if os.geteuid():
        missing.append("root")
    if missing:
        message = f"it needs {', '.join(missing)}"
        raise LabError(message)
    libraries()
    redis_program()


def _run_lab(names, folder, options):
    with tempfile.TemporaryDirectory(prefix="mnemolog-lab-") as lab_folder:
        arguments = [lab_folder, folder, options.seconds, options.patience, *names]
        command = [*ISOLATE, sys.executable, "-m", "tests.support.lab.inside", *map(str, arguments)]
        if subprocess.run(command, cwd=_ROOT, check=False).returncode:
            kept = folder / "lab-logs"
            if (logs := Path(lab_folder) / "logs").exists():
                shutil.copytree(logs, kept, dirs_exist_ok=True)
            message = f"see the error above, and the logs in {kept}"
            raise LabError(message)


if __name__ == "__main__":
    sys.exit(main())
