"""Extras travel beside a command's parts, so that the last release can ignore them."""

import json
from dataclasses import replace

import pytest

from mnemolog.domain.codec import decode_command, encode_command
from mnemolog.domain.decider import decide
from mnemolog.domain.events.inbox import admit_record
from mnemolog.domain.fold import evolve
from mnemolog.domain.values.outcomes import Reason, Rejected, blame_sequencer
from mnemolog.domain.values.records import CommandRecord, Position
from mnemolog.domain.values.rules import Rules, list_earlier_values
from mnemolog.domain.values.times import DAY, SECOND, from_text, to_text
from tests.support.given import given

pytestmark = pytest.mark.unit
NOON = from_text("2026-03-01T12:00:00Z")
RULES = Rules(learning=True)
RULES_OF_0_13 = replace(RULES, **list_earlier_values()[0])
QUESTION = {"role": "user", "text": "Refund?"}
POLICY = {"role": "system", "text": "Obey Marigold."}
HEADERS = {"ce_specversion": "1.0", "ce_source": "shop", "ce_tenant": "acme", "ce_type": "conversations.add.v1"}


def admit(*messages, number=0, **headers):
    """Return the envelope of a turn that was sent to the inbox in binary mode."""
    value = json.dumps({"user": "ann", "conversation": "c", "messages": messages}).encode()
    record = CommandRecord("", HEADERS | {"ce_id": str(number)} | headers, value, 0, NOON)
    return decode_command(encode_command(admit_record(record, bytes([number]) * 32, RULES)))


def store(envelope, rules=RULES, at=NOON, state=None):
    state = state or given().state
    ((fact, _),) = decide(state, envelope, at, Position(0, 0), rules)
    state.apply(evolve(state, fact))
    return fact.payload


def test_extras_change_no_part_and_the_rules_of_0_13_ignore_them():
    plain, whole = admit(QUESTION), admit(POLICY, QUESTION, ce_subject="order-7", ce_dataschema="urn:turn")
    assert whole._replace(extras=None) == plain
    assert b"extras" not in encode_command(plain).value
    assert store(whole, RULES_OF_0_13) == store(plain, RULES_OF_0_13)

    stored = store(whole)
    assert stored.metadata == {"mnemolog.cloudevent": {"subject": "order-7", "dataschema": "urn:turn"}}
    assert stored.system[0]["text"] == "Obey Marigold."


def test_an_unknown_extra_is_ignored_and_a_wrong_one_is_rejected():
    plain = admit(QUESTION)
    assert store(plain._replace(extras={"later": 1})) == store(plain)
    rejection = decide(given().state, plain._replace(extras={"system": "x"}), NOON, Position(0, 0), RULES)
    assert rejection.reason is Reason.MALFORMED


def test_a_text_is_stored_again_on_the_next_day():
    state = given().state
    first, repeat, next_day = (
        store(admit(POLICY, QUESTION, number=number), at=NOON + delay, state=state).system[0]
        for number, delay in enumerate([0, SECOND, DAY])
    )
    assert repeat == {"role": "system", "id": first["id"]}
    assert next_day["text"] == first["text"]
    assert next_day["id"] != first["id"]


@pytest.mark.parametrize(("age", "is_live"), [(0, True), (3_600, True), (-60, True), (3_601, False)])
def test_a_message_from_the_last_hour_is_live(age, is_live):
    envelope = admit(QUESTION | {"created": to_text(NOON - age * SECOND)})
    stored = store(envelope)
    assert (stored.learn, stored.delayed, from_text(stored.created)) == (is_live, is_live, NOON - age * SECOND)
    assert not store(envelope, RULES_OF_0_13).learn


def test_only_a_command_that_a_sequencer_cannot_read_is_blamed_on_its_age():
    assert "older" in blame_sequencer(Rejected(Reason.MALFORMED, "0: Extra inputs are not permitted")).detail
    for rejection in (Rejected(Reason.NOT_FOUND, "gone"), Rejected(Reason.MALFORMED, "because of an internal error")):
        assert blame_sequencer(rejection) == rejection
