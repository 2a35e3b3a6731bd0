"""What the inbox takes, and what it refuses with which reason."""

import json

import pytest

from mnemolog.domain.inbox import admit_record
from mnemolog.domain.integrity.signatures import signed_headers
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import to_text
from tests.given import NOON
from tests.publishing import inbox_event
from tests.signing import ACTOR, AGENT, AUTHORITY, granted

pytestmark = pytest.mark.unit
SIGNED = Rules(signers=("acme",), authorities=(AUTHORITY.public,))


def admit(value, headers=None, rules=None):
    return admit_record(CommandRecord("zora", headers or {}, value, 0, NOON), bytes(32), rules or Rules())


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (None, "malformed: the value must be one CloudEvent"),
        (b"\xffzora", "malformed: the value must be one CloudEvent"),
        (b'{"user": "zora", "text": "hi"}', "malformed: the value must be one CloudEvent"),
        (b"[%s]" % inbox_event("zora"), "malformed: the value must be one CloudEvent"),
        (inbox_event("zora", tenant=None), "malformed: tenant"),
        (inbox_event(" "), "malformed: id"),
        (inbox_event("1", source="operator/zora"), "malformed: source"),
        (inbox_event("1", type="zora"), "malformed: type"),
        (inbox_event("1", data={"zora": 1}), "malformed: data"),
        (inbox_event("1", type="policy.set-retention.v1", data={"parts": [{"memory_days": 0}]}), "invalid"),
        (inbox_event("1", type="memory.delete-memory.v1", data={"target": {"memory": "zora"}}), "not-found"),
        (inbox_event("1", text="zora" * 2**20), "too-large"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_refusal_has_a_reason_that_quotes_nothing(value, reason):
    refusal = admit(value)
    assert f"{refusal.reason}: {refusal.detail}".startswith(reason)
    assert "zora" not in refusal.detail


def test_an_id_belongs_to_its_tenant_and_source():
    events = [inbox_event("1"), inbox_event("1"), inbox_event("1", tenant="b"), inbox_event("1", source="b")]
    first, again, *others = (admit(event).id for event in events)
    assert first == again not in others


def test_guarantee_8_a_tenant_that_must_sign_takes_only_what_its_own_key_has_signed():
    value = inbox_event("1")
    covered = {"ce_id": "1", "ce_type": json.loads(value)["type"], "tenant": "acme", "actor": ACTOR}
    own, foreign = (signed_headers(AGENT, granted(tenant=t), covered, value, to_text(NOON)) for t in ("acme", "b"))
    assert admit(value, own, SIGNED).tenant == "acme"
    for sent, headers in ((value, {}), (value, foreign), (inbox_event("1", text="changed"), own)):
        assert admit(sent, headers, SIGNED).reason == "unsigned"
