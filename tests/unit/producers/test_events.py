"""A typed event produces the same command as its dict, and both accept Python's time types."""

import json
from datetime import date, datetime
from enum import Enum, IntEnum
from pathlib import Path
from types import MappingProxyType
from uuid import UUID

import numpy as np
import pydantic
import pytest

from mnemolog import Memory, MemoryEvent, Publisher, SessionEvent, TurnEvent
from mnemolog.producers import Invalid
from tests.support.publishing import FakeTransport

pytestmark = pytest.mark.unit
SCHEMAS = Path(__file__).parents[3] / "mnemolog/contract/schemas/events"
NOON = datetime.fromisoformat("2025-05-04T14:00+02:00")
SECONDS = int(NOON.timestamp())
REPLY = pydantic.create_model("Reply", role=str, content=str)(role="assistant", content="Hello.")
MEMORY = {"user": 42, "text": "Likes tea.", "key": "drink", "expected": 0}
TURN = {"user": "ann", "conversation": "shop", "messages": [{"role": "user", "text": "Hi", "created": NOON}, REPLY]}
EVENTS = [(MemoryEvent, "memories.add.v1", MEMORY | {"created": NOON}), (TurnEvent, "conversations.add.v1", TURN)]


def prepare(*arguments, **options):
    """Return the command that `publish` passes to its transport."""
    transport = FakeTransport()
    Publisher(transport).publish(*arguments, **options)
    return transport.commands[0]


@pytest.mark.parametrize(("model", "event_type", "data"), EVENTS)
def test_a_model_its_dict_and_its_json_give_the_same_command(model, event_type, data):
    as_json = model(**data).model_dump_json()

    assert prepare(model(**data)) == prepare(event_type, data)
    assert prepare(model.model_validate_json(as_json)) == prepare(event_type, data)
    assert prepare(event_type, json.loads(as_json)) == prepare(event_type, data)


@pytest.mark.parametrize(("model", "event_type"), [event[:2] for event in EVENTS])
def test_a_model_has_the_fields_of_the_published_schema(model, event_type):
    schema = json.loads((SCHEMAS / f"{event_type}.json").read_text("utf-8"))
    name = schema["properties"]["data"]["$ref"].removeprefix("#/$defs/")

    assert model.model_json_schema()["properties"] == schema["$defs"][name]["properties"]


@pytest.mark.parametrize(
    "time",
    [NOON, NOON.astimezone().replace(tzinfo=None), NOON.isoformat(), SECONDS * 1_000_000],
    ids=["aware", "naive and local", "text", "of an outcome"],
)
def test_every_time_field_accepts_every_time_format(time):
    transport = FakeTransport()
    publisher = Publisher(transport)
    owner = {"agent": "shop", "invoker": "ann"}
    session = {"user": "ann", "space_id": "space", "session_id": "session"}
    messages = [{"role": role, "text": "Hello", "created": time} for role in ("user", "assistant")]

    publisher.publish(MemoryEvent(**MEMORY, created=time, expires=time))
    publisher.publish(TurnEvent(user="ann", conversation="shop", messages=messages))
    publisher.publish("memory.add-memory.v1", {"target": owner, "parts": [{"content": "Tea", "created": time}]})
    publisher.update_events(**session, changes=[{"sequence_id": 0, "type": "edited", "created_at": time}])
    publisher.complete_extraction(**session, through=time)

    *additions, update, extraction = transport.commands
    texts = [part["created"] for addition in additions for part in addition.parts]
    texts += [additions[0].parts[0]["expires"], update.parts[0]["created_at"], extraction.target["through"]]
    assert set(map(datetime.fromisoformat, texts)) == {NOON}


def test_an_expiry_date_means_the_end_of_that_day():
    assert MemoryEvent(**MEMORY, expires=date(2030, 1, 2)).expires == "2030-01-02T23:59:59.999999Z"


@pytest.mark.parametrize("number", [SECONDS, SECONDS * 1_000, SECONDS * 10**9, True], ids=["s", "ms", "ns", "bool"])
def test_a_timestamp_in_the_wrong_unit_is_rejected_instead_of_stored_as_1970(number):
    with pytest.raises(Invalid, match="created"):
        prepare("memories.add.v1", MEMORY | {"created": number})


def test_a_number_in_the_metadata_is_never_parsed_as_a_time():
    metadata = {"created": SECONDS * 1_000_000}

    assert prepare(MemoryEvent(**MEMORY, metadata=metadata)).parts[0]["metadata"] == metadata


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([MEMORY], "expected a TurnEvent, .* got dict"),
        ([MemoryEvent(**MEMORY), MEMORY], "already has its data"),
        ([MemoryEvent(user="ann", text="Tea", expected=1)], "expected: .*key"),
        ([MemoryEvent(**MEMORY).model_copy(update={"text": ""})], "at least 1 character"),
        ([TurnEvent(user="ann", conversation="shop", messages=[{"text": "Hi"}])], r"messages\.0: .*role"),
    ],
)
def test_guarantee_10_an_invalid_event_raises_invalid(arguments, message):
    with pytest.raises(Invalid, match=message):
        prepare(*arguments)


NAMES = [UUID(int=7), 0, np.int64(8), IntEnum("Number", {"NINE": 9}).NINE, Enum("Team", {"A": "a"}, type=str).A]


def test_events_convert_names_and_values_like_the_memory_client():
    traced_message = {"type": "ai", "content": "Hi", "additional_kwargs": {}, "id": "run-1"}
    values = {"at": NOON, "local": NOON.replace(tzinfo=None), 7: (NOON.date(), {NAMES[-1]: NAMES[0]})}
    own = MappingProxyType(values | {"trace": traced_message})

    with Memory(":memory:", model="hashing") as memory, memory.publisher() as publisher:
        expected = memory.add("Tea.", user="ann", metadata=own).metadata
        for name in NAMES:
            owner = {"user": name, "agent": name}
            question = {"role": "user", "text": "Hi", "metadata": values}
            receipts = [
                publisher.publish(MemoryEvent(**owner, key=name, conversation=name, text="Tea.", metadata=own)),
                publisher.publish(SessionEvent(**owner, session=name, type=NAMES[-1], body=own)),
                publisher.publish(TurnEvent(**owner, conversation=name, messages=[question]), key=name),
                publisher.publish(TurnEvent(**owner, conversation=name, messages=[REPLY], question=name)),
            ]
            publisher.outcomes(receipts)

            (entry,) = memory.list(**owner, key=name)
            (event,) = memory.session(name, user=name).events()
            message, _reply = memory.conversation(name, **owner).messages()
            assert entry.metadata == event.body == message.metadata | {"trace": traced_message} == expected


@pytest.mark.parametrize(("key", "text"), [(None, ""), (0, "0"), (NAMES[0], str(NAMES[0])), (NAMES[-1], "a")])
def test_an_idempotency_key_is_sent_as_text(key, text):
    assert prepare(MemoryEvent(**MEMORY), key=key).key == text


@pytest.mark.parametrize("wrong", [True, 1.5, b"k", ["k"]])
def test_names_and_keys_are_validated_like_in_the_memory_client(wrong):
    with pytest.raises(Invalid, match="key: must be"):
        prepare(MemoryEvent(**MEMORY), key=wrong)
    with pytest.raises(Invalid, match="user"):
        prepare("memories.add.v1", MEMORY | {"user": wrong})


def test_passing_none_selects_the_default_value():
    fields = {"user": "ann", "session": "shop", "type": "handoff"}
    assert SessionEvent(**fields, agent=None, body=None) == SessionEvent(**fields)
