"""The lab's own process, which `__main__.py` starts in new namespaces. It runs scenarios until one of them fails."""

import logging
import os
import shutil
import signal
import sys
import traceback
from pathlib import Path

from tests.support.lab.deployment import Lab
from tests.support.lab.results import Result, save_result
from tests.support.lab.scenarios import parse_scenario
from tests.support.lab.shell import say
from tests.support.lab.trial import run_trial


def run_scenarios(lab_folder, results_folder, seconds, patience, scenarios):
    """Start a lab, and save each scenario's result. The scenarios must share a Redis layout."""
    logging.basicConfig(filename=lab_folder / "client.log", format="%(asctime)s %(levelname)s %(name)s %(message)s")
    lab = Lab(lab_folder, scenarios[0].fault.redis_layout)
    for scenario in scenarios:
        folder = results_folder / scenario.name
        folder.mkdir()
        try:
            result = run_trial(lab, scenario, folder, seconds, patience)
        except Exception as error:  # noqa: BLE001 -- the next scenario gets a new lab
            traceback.print_exc()
            result = Result(scenario.name, [f"the run could not be judged: {error!r}"])
        save_result(results_folder, result)

        pauses = ", ".join(f"{activity} {pause.seconds:.0f} s" for activity, pause in result.pauses.items())
        say(f"{scenario.name}: {'; '.join(result.problems) or 'passed'} (longest pauses: {pauses})")
        if result.problems:  # The log may be damaged, which would also fail the following scenarios.
            shutil.copytree(lab_folder / "logs", folder / "logs")
            shutil.copy(lab_folder / "client.log", folder / "logs")
            return


if __name__ == "__main__":
    signal.signal(signal.SIGINT, lambda *_: os._exit(1))
    lab_path, results_path, fault_seconds, patience_seconds, *names = sys.argv[1:]
    chosen = list(map(parse_scenario, names))
    run_scenarios(Path(lab_path), Path(results_path), int(fault_seconds), int(patience_seconds), chosen)
    os._exit(0)  # A hanging client must not keep the lab alive.
