"""Data under a legal hold survives deletion, erasure and retention until the hold is released."""

from __future__ import annotations

from typing import Any

import pytest

from mnemolog.domain.values.ids import slot_in, slot_of
from mnemolog.domain.values.outcomes import Reason
from tests.support.given import NOON
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_message,
    close_person,
    create_session,
    create_space,
    delete_event,
    delete_memory,
    delete_message,
    delete_session,
    delete_space,
    erase,
    erase_owner,
    erase_person,
    erase_range,
    expire,
    hold_person,
    update_memory,
)

pytestmark = pytest.mark.unit
OWNER = slot_of("acme", "bot", "ann")


def test_guarantee_7_a_hold_protects_a_persons_data_with_an_agent() -> None:
    """Every kind of deletion is rejected with the reason. Updates and other users' data are not affected."""
    line = Pipeline()
    memory, message = line.say(add_memory("likes tea")), line.say(add_message())
    other = line.say(add_memory(invoker="bob"))
    held = line.say(hold_person(slot=OWNER, agents=["bot"]))
    late = NOON + 10_000_000
    for command in (
        delete_memory(memory), delete_message(message), erase("memory", memory), erase("message", message),
        erase_owner(), expire("memory", memory, late), expire("message", message, late),
    ):  # fmt: skip
        refused = line.ask(command)
        assert (refused.reason, "legal hold" in refused.detail) == (Reason.HELD, True), command
    line.say(update_memory(memory, content="likes coffee"), delete_memory(other))
    line.say(close_person(held), delete_memory(memory), erase_owner())


def test_guarantee_7_a_hold_protects_a_persons_spaces_and_their_sessions_in_other_spaces() -> None:
    """A space that contains one of the person's sessions is protected too."""
    line = Pipeline()
    own, support = line.say(create_space("ann")), line.say(create_space("support"))
    inside = line.say(create_session(own, "ann", participants=["bob"]))
    hers = line.say(create_session(support, "support", participants=["ann"]))
    bobs = line.say(create_session(support, "support", participants=["bob"]))
    held = [line.say(hold_person(slot=slot)) for slot in sorted({slot_in(own), slot_in(support)})]
    forbidden: list[Any] = [
        delete_space(own, "ann"), delete_session(own, inside, "ann"), erase("space", own), erase("session", inside),
        delete_session(support, hers, "support"), delete_event(support, hers, 0, "support"),
        delete_space(support, "support"), erase("space", support),
    ]  # fmt: skip
    assert {line.ask(command).reason for command in forbidden} == {Reason.HELD}
    line.say(delete_session(support, bobs, "support"))
    line.say(*(close_person(one) for one in held), erase("space", own), erase("space", support))


def test_guarantee_7_a_person_under_legal_hold_cannot_be_erased() -> None:
    """With two holds, both must be released. A released hold cannot be released again."""
    line = Pipeline()
    first, second = (line.say(hold_person(slot=slot_of("acme"), reason="a lawsuit")) for _ in range(2))
    line.say(close_person(first))
    assert line.ask(erase_person()).reason is Reason.HELD
    line.say(erase_person("bob"), close_person(second), erase_person())
    assert line.ask(close_person(second)).reason is Reason.NOT_FOUND


def test_guarantee_7_a_closed_hold_or_erasure_leaves_no_name_in_the_log() -> None:
    """The closing fact erases the fact that contains the name and the reason."""
    line = Pipeline()
    line.say(close_person(line.say(hold_person("zz-ann", reason="zz-why", agents=["zz-bot"]))))
    line.say(close_person(line.say(erase_person("zz-ann"))))
    line.log.compact(0, nulls=True)
    assert "zz-" not in str([record.value for record in line.facts()])


def test_guarantee_8_a_hold_does_not_protect_a_user_with_the_same_name_in_another_tenant() -> None:
    """Tenants share slots. A hold in the user's own tenant still applies, even if it was placed after the other."""
    line = Pipeline()
    space = line.say(create_space("support"), tenant="bolt")
    first, second = (line.say(create_session(space, "support", participants=["ann"]), tenant="bolt") for _ in range(2))
    line.say(hold_person(slot=slot_in(space)))
    line.say(delete_session(space, first, "support"), erase("session", first), tenant="bolt")
    held = line.say(hold_person(slot=slot_in(space)), tenant="bolt")
    assert line.ask(delete_session(space, second, "support"), tenant="bolt").reason is Reason.HELD
    line.say(close_person(held), erase("space", space), tenant="bolt")


def test_guarantee_7_an_erasure_that_began_before_a_hold_is_finished() -> None:
    line = Pipeline()
    line.say(add_memory())
    erasure = line.say(erase_owner())
    line.say(hold_person(slot=slot_of("acme")))
    line.say(erase_range("owner", erasure))


def test_guarantee_7_a_hold_protects_only_its_persons_sessions_in_a_space_that_is_already_erased() -> None:
    """Older logs erased a space's own stream before its sessions."""
    line = Pipeline()
    space = line.say(create_space("support"))
    hers, bobs = (line.say(create_session(space, "support", participants=[name])) for name in ("ann", "bob"))
    line.say(delete_space(space, "support"))
    line.say(erase_range("space", space))
    line.say(hold_person(slot=slot_in(space)))
    assert line.ask(erase("session", hers)).reason is Reason.HELD
    line.say(erase("session", bobs))
