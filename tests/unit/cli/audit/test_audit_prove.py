"""`mnemolog audit prove-erasure` proves the erasure of the requested item, regardless of other erasures."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from mnemolog.audit import verifier
from mnemolog.audit.proof.signed_heads import HeadKey
from mnemolog.domain.values.schema import Command
from tests.support.command_line import Run, Said, bring, facts
from tests.support.sample_commands import (
    add_message,
    append_events,
    create_session,
    create_space,
    delete_event,
    delete_message,
    erase_range,
    event,
)

pytestmark = pytest.mark.unit

SEED = "11" * 32
Prove = Callable[..., Said]


@pytest.fixture
def prove(run: Run, tmp_path: Path) -> Prove:
    """Provide a function that requests a receipt, and asserts that the verifier agrees with the result."""
    key, file = tmp_path / "audit.key", tmp_path / "receipt.json"
    key.write_text(SEED)

    def proved(*asked: str) -> Said:
        file.unlink(missing_ok=True)
        said = run("audit", "prove-erasure", *asked, "--key", str(key), "--out", str(file))
        if file.exists():
            assert verifier.main(["receipt", str(file), "--trust", HeadKey(bytes.fromhex(SEED)).public]) == said.code
        return said

    return proved


def subjects(data: Path) -> list[str]:
    return [record.headers["ce_subject"] for record in facts(data) if record.value and "ce_subject" in record.headers]


def test_guarantee_7_no_erasure_is_proved_for_a_message_that_still_exists(run: Run, data: Path, prove: Prove) -> None:
    """The message's group, which shares the first message's id, cannot be proved erased either."""
    for text in ("hello", "my PIN is 4711"):
        bring(data, add_message(text))
        run("clients", "create", "--tenant", "acme")
    first, second = (one.removeprefix("message/") for one in subjects(data) if one.startswith("message/"))
    bring(data, delete_message(first))
    run("clients", "create", "--tenant", "acme")
    assert prove(first).code == 0
    assert f"no data of message/{second} has been erased" in prove(second).err
    group = prove(f"acme/group/{first}")
    assert (group.code, "1 left in the log: what was not deleted stays" in group.err) == (1, True)
    bring(data, delete_message(second))
    run("clients", "create", "--tenant", "acme")
    assert [prove(asked).code for asked in (first, second, f"acme/group/{first}")] == [0, 0, 0]


def test_guarantee_7_an_events_erasure_can_be_proved_while_its_session_remains(
    run: Run, data: Path, prove: Prove
) -> None:

    def say(*commands: Command) -> str:
        for command in commands:
            bring(data, command)
        run("clients", "create", "--tenant", "acme")
        return subjects(data)[-2]

    space = say(create_space())
    session = say(create_session(space))
    say(append_events(space, session, event("one")), append_events(space, session, event("two")))
    say(delete_event(space, session, 0), erase_range("session", session, "event/0"))
    assert prove(session, "--event", "0").code == 0
    assert "no data of event/1 has been erased" in prove(session, "--event", "1").err
    whole = prove(session)
    assert (whole.code, "2 left in the log" in whole.err) == (1, True), "its creation and the other event"
    assert run("erase", "session", session, "--tenant", "acme").code == 0
    assert prove(session).code == 0
