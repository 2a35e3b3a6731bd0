"""Save each scenario's result, so that an interrupted part can resume, and summarise the results in a table."""

import json
from dataclasses import asdict, dataclass, field

from tests.support.lab.pauses import Pause

_ACTIVITIES = ("HTTP writes", "publishers", "reads", "change feed")
_LEGEND = """\
Each time is the longest gap between two successes on one partition. Clients act every 2 to 4 seconds, so gaps of up to
6 seconds are normal. "The fault + N s" means that a gap ended N seconds after the fault did.
"""


@dataclass(frozen=True)
class Result:
    """What happened in one scenario. It has passed if there are no problems."""

    scenario: str
    problems: list[str]
    fault_seconds: int = 0
    pauses: dict[str, Pause] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)
    """The HTTP statuses and the exceptions that clients received."""
    unready: list[str] = field(default_factory=list)
    """The hosts that failed a readiness probe during the fault."""
    operations: int = 0
    load_average: float = 0.0


def save_result(folder, result):
    """Write a result atomically, because the run may be interrupted at any time."""
    path = folder / result.scenario / "result.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(".draft")
    draft.write_text(json.dumps(asdict(result), indent=1))
    draft.replace(path)


def load_result(folder, scenario_name):
    """Return a scenario's saved result, or None."""
    path = folder / scenario_name / "result.json"
    if not path.exists():
        return None
    fields = json.loads(path.read_text())
    return Result(**fields | {"pauses": {activity: Pause(*pause) for activity, pause in fields["pauses"].items()}})


def has_passed(folder, scenario_name, seconds):
    """Return whether a scenario has passed with a fault that lasted at least so many seconds."""
    result = load_result(folder, scenario_name)
    return result is not None and not result.problems and result.fault_seconds >= seconds


def format_summary(folder, scenarios):
    """Return a Markdown table of what an operator can expect in each scenario."""
    activities = [activity[0].upper() + activity[1:] for activity in _ACTIVITIES]
    header = ["Scenario", "Failure", *activities, "Clients see", "Not ready", "Load", "Result"]
    rows = [header, ["---"] * len(header)]
    for scenario in scenarios:
        result = load_result(folder, scenario.name) or Result(scenario.name, ["not run"])
        rows.append(
            [
                scenario.name,
                scenario.description,
                *(_format_pause(result.pauses.get(activity)) for activity in _ACTIVITIES),
                ", ".join(result.errors),
                ", ".join(result.unready),
                f"{result.load_average:.0f}" if result.operations else "",
                " ".join("; ".join(result.problems).replace("|", "/").split()) or "passed",
            ]
        )
    return "".join(f"| {' | '.join(row)} |\n" for row in rows) + "\n" + _LEGEND


def _format_pause(pause):
    if pause is None:
        return ""
    return f"{pause.seconds:.0f} s (the fault + {pause.overrun:.0f} s)" if pause.overrun else f"{pause.seconds:.0f} s"
