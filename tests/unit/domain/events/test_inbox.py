"""What the inbox accepts, and the reasons for which it rejects an event."""

import base64
import json
from types import SimpleNamespace

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.policy import SetRetention
from mnemolog.domain.aggregates.retirement import RetireExpired
from mnemolog.domain.catalogue import COMMANDS
from mnemolog.domain.codec import explain
from mnemolog.domain.events.inbox import admit_record
from mnemolog.domain.integrity.signatures import signed_headers
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import to_text
from tests.support.given import NOON
from tests.support.publishing import inbox_event
from tests.support.signing import ACTOR, AGENT, AUTHORITY, granted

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
        (inbox_event("1", data={"zora": 0.5}).replace(b"0.5", b"1.000000000000000001"), "malformed: a number cannot"),
        (
            inbox_event("1", type="memories.add.v1", data={"user": "zora", "text": "a", "created": "2024-05-16T10:00"}),
            "malformed: data.created",
        ),
        (inbox_event("1", source="operator/zora"), "malformed: source"),
        (inbox_event("1", type="zora"), "malformed: type"),
        (inbox_event("1", data={"zora": 1}), "malformed: data"),
        (inbox_event("1", type="policy.set-retention.v1", data={"parts": [{"memory_days": 0}]}), "invalid"),
        (inbox_event("1", type="memory.delete-memory.v1", data={"target": {"memory": "zora"}}), "not-found"),
        (inbox_event("1", text="zora" * 2**20), "too-large"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_rejection_gives_a_reason_without_quoting_the_event(value, reason):
    refusal = admit(value)
    assert f"{refusal.reason}: {refusal.detail}".startswith(reason)
    assert "zora" not in refusal.detail


def test_an_event_id_is_scoped_to_its_tenant_and_source():
    events = [inbox_event("1"), inbox_event("1"), inbox_event("1", tenant="b"), inbox_event("1", source="b")]
    first, again, *others = (admit(event).id for event in events)
    assert first == again not in others


@pytest.mark.parametrize(
    "attributes",
    [
        {},
        {"type": "memories.add.v1", "data": {"user": "ann", "text": "likes tea"}},
        {
            "type": "conversations.add.v1",
            "data": {"user": "ann", "conversation": "c", "messages": [{"role": "user", "text": "likes tea"}]},
        },
    ],
)
def test_guarantee_8_a_tenant_that_requires_signatures_accepts_only_events_signed_by_its_own_key(attributes):
    value = inbox_event("1", **attributes)
    covered = {"ce_id": "1", "ce_type": json.loads(value)["type"], "tenant": "acme", "actor": ACTOR}
    own, foreign = (signed_headers(AGENT, granted(tenant=t), covered, value, to_text(NOON)) for t in ("acme", "b"))
    assert admit(value, own, SIGNED).tenant == "acme"
    for sent, headers in ((value, {}), (value, foreign), (value.replace(b"likes tea", b"changed"), own)):
        assert admit(sent, headers, SIGNED).reason == "unsigned"


def make_forms():
    event = json.loads(inbox_event("1", text="Größe"))
    whole, data = (json.dumps(document, ensure_ascii=False) for document in (event, event["data"]))
    binary = {f"ce_{name}": value for name, value in event.items() if name != "data"}
    encoded = {name: value for name, value in event.items() if name != "data"}
    encoded["data_base64"] = base64.b64encode(data.encode()).decode()
    return {
        "binary": (data.encode(), binary),
        "binary in UTF-8": (data.encode(), binary | {"content-type": "application/json; charset=UTF-8"}),
        "binary in Latin-1": (
            data.encode("latin-1"),
            binary | {"Content-Type": 'application/json;charset="ISO-8859-1"'},
        ),
        "binary with its type as an attribute": (
            data.encode("latin-1"),
            binary | {"ce_datacontenttype": "application/json; charset=iso-8859-1"},
        ),
        "null for what is not set": (inbox_event("1", text="Größe", datacontenttype=None, subject=None), {}),
        "binary from a registry": (b"\0\0\0\0{" + data.encode(), binary),
        "UTF-16 without a mark": (whole.encode("utf-16-be"), {"content-type": "application/json; charset=utf-16"}),
        "UTF-16": (whole.encode("utf-16-be"), {"content-type": "application/cloudevents+json; charset=utf-16be"}),
        "a byte-order mark": (whole.encode("utf-8-sig"), {}),
        "a charset inside": (inbox_event("1", text="Größe", datacontenttype="application/json; charset=utf-8"), {}),
        "a type of JSON": (inbox_event("1", text="Größe", datacontenttype="Application/vnd.shop+JSON"), {}),
        "a registry's id": (b"\0\0\0\n\x07" + whole.encode(), {}),
        "a registry's long id": (bytes(8) + b"\x07" + whole.encode(), {}),
        "base64": (json.dumps(encoded).encode(), {}),
    }


@pytest.mark.parametrize("form", make_forms())
def test_all_encodings_of_an_event_produce_the_same_command(form):
    assert admit(*make_forms()[form]) == admit(inbox_event("1", text="Größe"))


@pytest.mark.parametrize("charset", ["zora", "punycode", "rot13"])
def test_an_unknown_charset_is_refused(charset):
    assert "charset is not supported" in admit(inbox_event("1"), {"content-type": f"a/b; charset={charset}"}).detail


def list_wrong_values(schema, definitions, depth=0):
    """Yield invalid values for a schema that contain a name, as a string or as a key."""
    schema = definitions.get(schema.get("$ref", "").rpartition("/")[2], schema)
    yield from ("zora", {"zora": "zora"}, {"zora": {"zora": ["zora"]}}, "zora" * 2_000)
    inner = [*schema.get("anyOf", ()), *schema.get("oneOf", ())]
    for option in inner if depth < 4 else ():
        yield from list_wrong_values(option, definitions, depth + 1)
    for item in [*schema.get("prefixItems", ()), *([schema["items"]] if "items" in schema else ())]:
        yield from ([value] for value in list_wrong_values(item, definitions, depth + 1))
    for name, field in schema.get("properties", {}).items():
        yield from ({name: value} for value in list_wrong_values(field, definitions, depth + 1))


@pytest.mark.parametrize("kind", sorted(COMMANDS))
def test_rejection_reasons_never_quote_the_invalid_value(kind):
    schema = COMMANDS[kind].model_json_schema()
    for wrong in list_wrong_values(schema, schema["$defs"]):
        with pytest.raises(ValidationError) as refusal:
            COMMANDS[kind].model_validate(wrong | {"zora": 1} if isinstance(wrong, dict) else wrong)
        errors = {error["loc"]: error for error in refusal.value.errors()}
        # Check every error, since any could come first. Skip values with an invalid key, because keys are checked
        # first.
        for error in [error for where, error in errors.items() if (*where, "[key]") not in errors]:
            assert "zora" not in explain(SimpleNamespace(errors=lambda error=error, **_: [error]))


@pytest.mark.parametrize(
    ("kind", "target", "parts"),
    [
        (RetireExpired.TYPE, {"memory": make_id(NOON, 1, bytes(32), 0), "cutoff": NOON}, []),
        (SetRetention.TYPE, {}, [{"memory_days": 0}]),
    ],
)
def test_a_valid_command_that_agents_may_not_send_is_refused(kind, target, parts):
    refusal = admit(inbox_event("1", type=kind, data={"target": target, "parts": parts}))
    assert (refusal.reason, "only agents' commands" in refusal.detail) == ("invalid", True)


def test_the_list_of_commands_that_agents_may_send_is_fixed():
    """Commands are server-only by default, so additions to the list must be deliberate."""
    assert {command.__name__ for command in COMMANDS.values() if command.SENDER == "agent"} == {
        *("CreateSpace", "UpdateSpace", "DeleteSpace", "CreateSession", "UpdateSession", "DeleteSession"),
        *("AddEvent", "AppendEvents", "UpdateEvents", "DeleteEvent", "CompleteExtraction", "EraseOwner"),
        *("AddMemory", "PutMemory", "UpdateMemory", "DeleteMemory", "RetireMemory", "RestoreMemory"),
        *("AddMessage", "AddMessages", "DeleteConversation", "DeleteMessage"),
    }
