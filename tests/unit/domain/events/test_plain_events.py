"""Events in the HTTP API's format: their conversion to commands, their errors, and reply linking."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given as for_all
from hypothesis import strategies as st
from jsonschema import Draft202012Validator

from mnemolog.domain.aggregates.importing import Said
from mnemolog.domain.aggregates.message import NewMessage
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import extract_calls, get_call_key
from mnemolog.domain.codec import decode_command, encode_command
from mnemolog.domain.events import cloud_event
from mnemolog.domain.events.inbox import admit_record
from mnemolog.domain.events.plain_events import MemoryData
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import dump_given
from mnemolog.service.memories.models import NewEntry
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
TURN, MEMORY = "conversations.add.v1", "memories.add.v1"
CHAT = {"user": "ann", "conversation": "shop"}
QUESTION, ANSWER = {"role": "user", "text": "Where is it?"}, {"role": "assistant", "content": "In Oslo."}
SOURCE = {"id": "01a2b289-5e7b-82f6-8c1d-5b7e0a94d3f2", "version": 2}
PARCEL = {"parcel": "ZX81"}
ROUNDS = {
    "Chat Completions": [call_tool("c1"), {"role": "tool", "tool_call_id": "c1", "content": PARCEL}],
    "a whole response": [
        {"id": "r", "created": 1, "choices": [{"message": call_tool("c1")}]},
        {"role": "tool", "tool_call_id": "c1", "content": [{"type": "text", "text": json.dumps(PARCEL)}]},
    ],
    "Responses": [
        {"type": "reasoning", "id": "rs_1", "summary": []},
        {"type": "function_call", "call_id": "c1", "name": "track", "arguments": '{"order": 7}'},
        {"type": "function_call_output", "call_id": "c1", "output": json.dumps(PARCEL)},
    ],
    "a whole response of Responses": [
        {
            "object": "response",
            "text": {"format": {"type": "text"}},
            "output": [{"type": "function_call", "call_id": "c1", "name": "track", "arguments": '{"order": 7}'}],
        },
        {"type": "function_call_output", "call_id": "c1", "output": json.dumps(PARCEL)},
    ],
    "Anthropic": [
        {"role": "assistant", "content": [{"type": "tool_use", "id": "c1", "name": "track", "input": {"order": 7}}]},
        {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "c1", "content": json.dumps(PARCEL)}]},
    ],
    "Gemini": [
        {"role": "model", "parts": [{"functionCall": {"name": "track", "args": {"order": 7}}}]},
        {"role": "user", "parts": [{"functionResponse": {"name": "track", "response": PARCEL}}]},
    ],
    "Ollama": [call_tool(""), {"role": "tool", "tool_name": "track", "text": PARCEL}],
    "LangChain": [
        {
            "type": "ai",
            "content": "",
            "additional_kwargs": {},
            "tool_calls": [{"id": "c1", "name": "track", "args": {"order": 7}}],
        },
        {"type": "tool", "content": json.dumps(PARCEL), "additional_kwargs": {}, "tool_call_id": "c1"},
    ],
}


def make_event(kind, data):
    return {"specversion": "1.0", "id": "e1", "type": kind, "source": "agent/shop", "tenant": "acme", "data": data}


def admit(kind, data):
    record = CommandRecord("ann", {}, json.dumps(make_event(kind, data)).encode())
    return admit_record(record, bytes(32), Rules())


def list_parts(*messages, **fields):
    return cloud_event.read_data(TURN, CHAT | {"messages": list(messages)} | fields).parts


@pytest.mark.parametrize("api", ROUNDS)
def test_a_turn_is_accepted_in_the_format_of_each_api(api):
    items = [SOURCE | {"kind": "memory", "text": "Ann lives in Oslo."}]
    instructions = {"role": "system", "content": "Be brief."}

    question, step, result, answer = parts = list_parts(instructions, QUESTION, *ROUNDS[api], ANSWER, given=items)

    assert [part.role for part in parts] == ["USER", "ASSISTANT", "TOOL", "ASSISTANT"]
    assert [part.reply_to for part in parts] == [None, 0, 0, 0]
    assert [dump_given(part).get("given") for part in parts] == [None, [SOURCE], None, [SOURCE]]
    (call,) = extract_calls(step.metadata)
    assert (step.content, call.name, json.loads(call.arguments)) == (NO_WORDS, "track", {"order": 7})
    assert (get_call_key(result.metadata), json.loads(result.content)) == (call.key, PARCEL)
    assert (question.content, answer.content) == ("Where is it?", "In Oslo.")


def test_a_partial_turn_links_to_its_question_and_a_lone_reply_does_not():
    assert [part.reply_to for part in list_parts(*ROUNDS["Anthropic"], question="q1")] == ["q1", "q1"]
    assert dump_given(list_parts(ANSWER)[0]) == {"role": "ASSISTANT", "content": "In Oslo."}


def test_a_message_can_list_its_own_sources():
    (answer,) = list_parts(ANSWER | {"given": [SOURCE | {"text": "Oslo"}]}, given=[])
    assert dump_given(answer)["given"] == [SOURCE]


def test_a_memory_has_the_fields_of_the_http_api():
    assert MemoryData.model_fields.keys() == NewEntry.model_fields.keys()

    put = cloud_event.read_data(MEMORY, {"user": 7, "text": "x", "key": 1, "expected": 0, "expires": "2030-01-02"})
    assert dump_given(put.target) == {"agent": "assistant", "invoker": "7", "key": "1", "expected": 0}
    assert dump_given(put.parts[0]) == {"content": "x", "expires": "2030-01-02T23:59:59.999999Z"}
    assert cloud_event.read_data(MEMORY, {"user": "ann", "text": "x", "key": None}).TYPE == "memory.add-memory.v1"


@pytest.mark.parametrize(
    ("kind", "data", "field", "remedy"),
    [
        (TURN, {"user": "zora", "group": "zora", "messages": [QUESTION]}, "data.conversation", "send the conversation"),
        (TURN, CHAT | {"messages": [ANSWER], "question_id": "zora"}, "data", "did you mean `question`"),
        (TURN, CHAT | {"messages": [ANSWER], "zora": 1}, "data", "has only these fields: user, agent"),
        (TURN, CHAT | {"messages": [{"role": "USER", "text": "zora"}]}, "data.messages.0", "in lower case"),
        (TURN, CHAT | {"messages": [{"content": "zora"}]}, "data.messages.0", "needs a `role`"),
        (TURN, CHAT | {"messages": [{"parts": [{"text": "zora"}]}]}, "data.messages.0", "needs a `role`"),
        (TURN, CHAT | {"messages": ["zora"]}, "data.messages.0", "must be an object"),
        (TURN, CHAT | {"messages": [{"role": "user", "text": ""}]}, "data.messages.0", "`text` or `content`"),
        (TURN, CHAT | {"messages": [QUESTION | {"zora": 1}]}, "data.messages.0", "into `metadata`"),
        (TURN, CHAT | {"messages": [QUESTION | {"created": "zora"}]}, "data.messages.0: created", "ISO 8601"),
        (TURN, CHAT | {"messages": [QUESTION, ANSWER, QUESTION]}, "data.messages.2", "begin a new event"),
        (TURN, CHAT | {"messages": [QUESTION], "question": "q1"}, "data.messages.0", "leave out `question`"),
        (TURN, CHAT | {"messages": [{"role": "system", "text": "zora"}]}, "data.messages", "send them with the turn"),
        (TURN, CHAT | {"messages": [ANSWER], "given": [{"id": "zora"}]}, "data.given.0.id", "`items` of the context"),
        (MEMORY, {"user": "zora", "content": "zora"}, "data.text", "send the memory's text"),
        (MEMORY, {"user": "zora", "text": "zora", "expected": 1}, "data.expected", "requires `key`"),
        (MEMORY, "zora", "data", "a JSON object"),
        ("conversation.add.v1", CHAT, "type", f"send {TURN}"),
    ],
)
def test_a_dead_letter_names_the_field_and_the_remedy_without_quoting_input(kind, data, field, remedy):
    refusal = admit(kind, data)
    assert (refusal.reason, refusal.detail.startswith(f"{field}: ")) == ("malformed", True), refusal
    assert remedy in refusal.detail
    assert "zora" not in refusal.detail


_NAMES = st.sampled_from(
    "role text content parts type tool_calls tool_call_id metadata given name choices message output zora".split()  # noqa: SIM905 -- shorter
)
_WORDS = st.sampled_from(["user", "assistant", "tool", "message", "text", "tool_result", "function_call", "zora", ""])
_VALUES = st.recursive(
    st.none() | st.integers(0, 1) | _WORDS,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(_NAMES, inner, max_size=3),
    max_leaves=8,
)


@for_all(st.lists(st.fixed_dictionaries({}, optional={"role": _WORDS, "content": _VALUES}), max_size=3), _VALUES)
def test_arbitrary_messages_yield_a_command_or_an_error_that_quotes_no_input(messages, extra):
    messages = [message | extra for message in messages] if isinstance(extra, dict) else [*messages, extra]
    try:
        parts, error = list_parts(*messages), ""
    except Malformed as malformed:
        parts, error = (), str(malformed)
    assert parts or (error.startswith("data.messages") and "zora" not in error)


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        (TURN, CHAT | {"messages": [QUESTION, *ROUNDS["Gemini"]], "given": [SOURCE | {"text": "x"}]}),
        (MEMORY, {"user": 7, "text": "x", "key": "home", "expected": 0}),
    ],
)
def test_the_published_schema_agrees_with_the_inbox(kind, data):
    schema = json.loads((Path(__file__).parents[4] / f"mnemolog/contract/schemas/events/{kind}.json").read_bytes())
    for changed in (data, data | {"group": "x"}, data | {"user": None}):
        is_admitted = hasattr(admit(kind, changed), "command")
        assert Draft202012Validator(schema).is_valid(make_event(kind, changed)) == is_admitted == (changed is data)


def test_a_question_prefix_is_stripped_on_input_but_not_when_reading_the_log():
    part = {"role": "ASSISTANT", "content": "x", "question": "message/m1"}
    target = {"agent": "a", "invoker": "ann", "group": "shop"}
    envelope = admit("message.add-message.v1", {"target": target, "parts": [part]})
    assert envelope.command.parts[0].question == "m1"

    record = encode_command(envelope)
    stored = replace(record, value=record.value.replace(b'"m1"', b'"message/m1"'))
    assert decode_command(stored).command.parts[0].question == "message/m1"


def test_an_imported_message_lacks_only_the_fields_that_instruct_the_sequencer():
    assert NewMessage.model_fields.keys() - Said.model_fields.keys() == {"reply_to", "expected"}
