"""The checker of `make network` notices each kind of damage to a sound history, and its parts can resume."""

import ast
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.lab import __main__ as command
from tests.support.lab import checker, history
from tests.support.lab.checker import find_violations
from tests.support.lab.history import Error, FinalState, Lane, Operation
from tests.support.lab.network import Network
from tests.support.lab.pauses import Pause, measure_pauses
from tests.support.lab.results import Result, save_result
from tests.support.lab.scenarios import FAULTS, PARTS, parse_scenario
from tests.support.lab.shell import LabError

pytestmark = pytest.mark.unit


class Record:
    """A sound history, with writes that were refused, and writes whose result the client never learned."""

    def __init__(self):
        def append(began, value, result, **fields):
            return Operation("append", began, began + 1, result, user="ann", value=value, **fields)

        self.first = append(0, 10, "ok", number=0, visible_at=1, answers=[[0], [0]])
        self.refused = append(2, 11, "failed", errors=[Error(3, 409, "conflict")])
        self.stored_late = append(4, 12, "unknown", errors=[Error(5, 504, "timeout")])
        self.never_stored = append(4, 13, "unknown")
        self.published = append(6, 14, "ok", number=2)
        self.read = Operation("read", 8, 9, "ok", user="ann", found=[10])
        self.read_at_position = Operation("read", 8, 9, "ok", user="ann", found=[10, 12, 14], expected=14)
        self.replay = Operation("replay", 8, 9, "ok", user="ann", found=[10, 12])

        self.swap = Operation("swap", 2, 3, "ok", value="two", number=2, expected=1)
        self.losing_swap = Operation("swap", 2, 3, "failed", value="other", expected=1)
        self.get = Operation("get", 4, 5, "ok", value="two", number=2)
        self.look = Operation("look", 4, 5, "ok", user="bob")
        self.foreign = Operation("foreign", 4, 5, "ok")
        self.history = [
            *vars(self).values(),
            Operation("swap", 0, 1, "ok", value="one", number=1, expected=0),
            Operation("get", 2, 4, "ok", value="one", number=1),
            Operation("erase", 2, 3, "ok", user="bob"),
            Operation("look", 2, 4, "ok", user="bob", found=["bob"]),
            Operation("read", 8, 9, "failed", user="ann", errors=[Error(9, 503, "unavailable")]),
        ]

        self.events = [(0, 10), (1, 12), (2, 14)]
        self.followed = list(self.events)
        versions = [(1, "one"), (2, "two")]
        self.final = FinalState({"ann": self.events}, versions, {"bob": 0}, {"ann": self.followed}, {"two"})


def change(target, **fields):
    vars(target).update(fields)


DAMAGES = {
    "a gap": (1, "gap or a repeat", lambda r: r.events.append((4, 13))),
    "a number used twice": (1, "gap or a repeat", lambda r: r.events.append((2, 13))),
    "appends out of order": (1, "lower number", lambda r: change(r.first, began=20, ended=21)),
    "a version used twice": (1, "versions have a gap", lambda r: r.final.versions.append((2, "two"))),
    "a duplicate": (2, "stored 2 times", lambda r: r.events.append((3, 12))),
    "a retry with a new number": (3, "different answer", lambda r: r.first.answers.append([1])),
    "a refused event that is stored": (4, "although it was refused", lambda r: r.events.append((3, 11))),
    "an event that nobody sent": (4, "never sent", lambda r: r.events.append((3, 99))),
    "two winners": (4, "was lost", lambda r: change(r.losing_swap, result="ok", number=2)),
    "a refused version that is stored": (4, "comes from a write", lambda r: change(r.swap, result="failed")),
    "a stale list": (5, "a read lacks", lambda r: r.read.found.clear()),
    "a read before its position": (5, "a read lacks", lambda r: r.read_at_position.found.pop()),
    "an incomplete replay": (5, "a replay lacks", lambda r: r.replay.found.clear()),
    "a stale memory": (5, "overwritten", lambda r: change(r.get, number=1, value="one")),
    "a read that skips an event": (6, "not a prefix", lambda r: r.read_at_position.found.remove(12)),
    "a version that never existed": (6, "not in the register", lambda r: change(r.get, value="other")),
    "a follower that missed an event": (6, "follower's 2 events", lambda r: r.followed.pop(1)),
    "a follower that got an event twice": (6, "follower's 4 events", lambda r: r.followed.append((0, 10))),
    "a follower that missed a version": (6, "copy of the register", lambda r: change(r.final, followed_texts={"one"})),
    "a failed audit": (6, "audit verify", lambda r: change(r.final, audit_failure="3 differences")),
    "erased data in a read": (7, "after the erasure", lambda r: r.look.found.append("bob")),
    "erased data in the service": (7, "still in the service", lambda r: r.final.erased.update(bob=1)),
    "erased data in the follower": (7, "follower's copy", lambda r: r.final.followed_texts.add("bob")),
    "another tenant's data": (8, "another tenant", lambda r: r.foreign.found.append(10)),
    "a lost write": (9, "not stored", lambda r: r.events.pop()),
    "an internal error": (10, "500", lambda r: r.read.errors.append(Error(9, 500, ""))),
}


def test_a_sound_history_passes():
    record = Record()
    assert find_violations(record.history, record.final) == []


@pytest.mark.parametrize("name", DAMAGES)
def test_the_checker_notices(name):
    guarantee, words, damage = DAMAGES[name]
    record = Record()
    damage(record)
    violations = find_violations(record.history, record.final)
    assert [violation for violation in violations if violation.guarantee == guarantee and words in violation.text]


@pytest.mark.parametrize("module", [checker, history])
def test_the_checker_imports_only_the_standard_library(module):
    nodes = list(ast.walk(ast.parse(Path(module.__file__).read_text())))
    names = [node.module for node in nodes if isinstance(node, ast.ImportFrom)]
    names += [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    assert {name.partition(".")[0] for name in names} <= sys.stdlib_module_names


def test_a_pause_is_the_longest_gap_in_any_lane_including_one_that_never_resumes():
    def succeed(activity, name, times):
        return [Operation("read", at - 1, at, "ok", Lane(activity, name)) for at in times]

    operations = [
        *succeed("reads", "steady", range(5, 120, 3)),
        *succeed("reads", "interrupted", [5, 12, *range(42, 120, 3)]),
        *succeed("HTTP writes", "late", [11, *range(107, 120, 3)]),
        *succeed("publishers", "stuck", [5]),
        replace(succeed("publishers", "stuck", [50])[0], result="unknown"),
    ]
    assert measure_pauses(operations, began=10, healed=100, ended=120) == {
        "reads": Pause(30, 0),
        "HTTP writes": Pause(96, 7),
        "publishers": Pause(110, 20),
    }


def test_the_parts_cover_every_fault_and_the_combinations_follow_from_their_seeds():
    assert set(PARTS["release"]) <= set(PARTS["all"]) >= FAULTS.keys()
    combinations = list(map(parse_scenario, PARTS["combinations"]))
    assert combinations == list(map(parse_scenario, PARTS["combinations"]))
    assert len({scenario.description for scenario in combinations}) == 12
    assert {scenario.disruption.action for scenario in combinations} == {"killed", "paused", "restarted"}


def test_a_part_resumes_with_the_scenarios_that_have_not_passed(tmp_path, monkeypatch, capsys):
    passed, failed, too_short, *others = PARTS["workers"]
    save_result(tmp_path, Result(passed, [], 90, {"HTTP writes": Pause(97, 7), "reads": Pause(4, 0)}, ["504"]))
    save_result(tmp_path, Result(failed, ["reads paused for 60 s"], 90))
    save_result(tmp_path, Result(too_short, [], 20))
    labs = []

    def run_lab(names, folder, _options):
        """Like a real lab, stop at the first failure."""
        labs.append(names)
        for name in names:
            save_result(folder, Result(name, ["still paused"] if name == failed else [], 90))
            if name == failed:
                return

    monkeypatch.setattr(command, "_check_machine", len)
    monkeypatch.setattr(command, "_run_lab", run_lab)
    assert command.main(["workers", "--results", str(tmp_path)]) == 1

    assert labs == [[failed, too_short, *others], [too_short, *others]]
    output = capsys.readouterr().out
    assert f"| {passed} | A sequencer loses Kafka | 97 s (the fault + 7 s) |  | 4 s |  | 504 |" in output
    assert "| still paused |" in output


def test_the_network_is_never_built_outside_the_labs_own_namespaces(tmp_path, monkeypatch):
    commands = []
    monkeypatch.setattr("tests.support.lab.network.run", lambda *words, **_: commands.append(words) or "a route")
    with pytest.raises(LabError, match="namespaces of its own"):
        Network(tmp_path)
    assert set(commands) <= {("ip", "route")}
