"""`mnemolog outcomes tail` escapes the text quoted in a rejection."""

import json
from types import SimpleNamespace

import pytest

from mnemolog.cli import outcomes
from mnemolog.domain.values.outcomes import Outcome, Reason, Rejected
from mnemolog.domain.values.records import Position
from mnemolog.server.ports import PartitionOutcome

pytestmark = pytest.mark.unit


def test_control_characters_in_a_rejection_are_escaped(run, monkeypatch):
    detail = "no field \x1b[2J\x9b\nforged"

    async def read_outcomes(_):
        outcome = Outcome(command="c-1", position=Position(0, 1), result=Rejected(Reason.INVALID, detail))
        yield [PartitionOutcome(0, outcome)]

    monkeypatch.setattr(outcomes, "deployment", lambda _: SimpleNamespace(outcomes=read_outcomes))
    for options in ((), ("--json",)):
        line = run("outcomes", "tail", *options).out.removesuffix("\n")
        assert line.isprintable()
        assert json.dumps(detail)[1:-1] in line
