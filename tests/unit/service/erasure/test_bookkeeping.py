"""Internal marks and notes are not user content, so plans, counts and lists ignore them."""

import json

import pytest

from mnemolog.domain.chat.bookkeeping import ERASED_STEP, NOTE_MARKS, STEP_NOTE
from mnemolog.domain.chat.refs import REF, SYNC_MARKERS
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.ports.queries import Filter
from mnemolog.server.operator import operator_context
from mnemolog.service.slices import Slice

pytestmark = pytest.mark.unit

UUID = "0b7e4711-52c1-4d0e-9a31-6f1d2c3b4a59"
ITEM = {"id": "msg_4711", "type": "message", "content": [{"text": "Hi.", "annotations": []}]}


def make_call(arguments):
    return {"tool_calls": [{"id": "call_4711", "type": "function", "function": {"name": "f", "arguments": arguments}}]}


@pytest.fixture
def add(call):
    def add_message(text="Good morning.", metadata=None, name="chat", role="user", user="ann"):
        message = {"role": role, "text": text, "metadata": metadata}
        return call("conversations.append", name=name, user=user, messages=[message])["items"][0]["id"]

    return add_message


@pytest.fixture
def plan(call):
    def list_ids(**conditions):
        planned = call("erasure_plans.preview", user="ann", **conditions)
        return [[item["id"] for item in planned[name]] for name in ("items", "possible")]

    return list_ids


@pytest.fixture
def operator(context):
    return operator_context(context().tenant)


@pytest.fixture
def story(add):
    """Ann has two messages, a receipt and a step's note. Bob has one message."""
    add(metadata={REF: "m1"})
    add(NO_WORDS, {STEP_NOTE: {"call_1": "digest"}}, role="assistant")
    add("It is sunny.", role="assistant")
    add(user="bob")


@pytest.mark.parametrize(
    ("containing", "metadata", "name"),
    [
        ("receipt", {REF: "m1"}, "chat"),
        ("mnemolog", {REF: "m1", "mnemolog.pending": True, "mnemolog_run": {"id": "x"}}, "chat"),
        ("digest", {"mnemolog_run": {"digest": "x"}}, "chat"),
        ("4711", {REF: UUID}, "chat"),
        ("4711", {"mnemolog.accepts": "4711"}, "chat"),
        ("4711", {"session": UUID, "trace": UUID.replace("-", "")}, "chat"),
        ("4711", None, UUID),
    ],
)
def test_an_erasure_plan_ignores_internal_markers_and_random_ids(add, plan, containing, metadata, name):
    add(metadata=metadata, name=name)
    assert plan(containing=containing) == [[], []]


@pytest.mark.parametrize(
    ("containing", "metadata"),
    [
        ("4711", {REF: "message-4711"}),
        ("4711", make_call("{}")),
        ("4711", {"sent": 1767047115}),
        ("function", make_call("{}")),
        ("Ann", {"item": json.dumps(ITEM), "format": "openai-agents"}),
        ("agent", {"item": json.dumps(ITEM), "format": "openai-agents"}),
        ("hidden", {"value": {"a": 1}, "hidden": False}),
    ],
)
def test_a_match_in_auxiliary_metadata_is_only_a_possible_match(add, plan, containing, metadata):
    message = add(metadata=metadata, role="assistant")
    assert plan(containing=containing) == [[], [message]]


@pytest.mark.parametrize(
    ("containing", "metadata", "name"),
    [
        ("4711", {"id": 4711}, "chat"),
        ("diabetes", {"diabetes": True}, "chat"),
        ("diabetes", {"item": {"type": "diabetes"}}, "chat"),
        ("diabetes", {"value": {"diabetes": True}, "hidden": False}, "chat"),
        ("diabetes", {"parts": [{"type": "tool_use", "input": {"diabetes": True}}]}, "chat"),
        ("diabetes", {"reasoning_details": [{"type": "text", "text": "She has diabetes."}]}, "chat"),
        ("Müller", make_call(json.dumps({"id": "Müller"})), "chat"),
        ("Müller", {"item": json.dumps({"type": "function_call", "arguments": json.dumps(["Müller"])})}, "chat"),
        ("m1", {REF: "m1"}, "chat"),
        ("0b7e4711", {"key": UUID}, "chat"),
        ("4711", None, "pin 4711"),
        ("morning", None, SYNC_MARKERS),
    ],
)
def test_an_erasure_plan_matches_text_in_message_metadata_and_conversation_names(add, plan, containing, metadata, name):
    message = add(metadata=metadata, name=name, role="assistant")
    assert plan(containing=containing) == [[message], []]


def test_a_chat_name_match_warns_and_a_partial_number_is_only_a_possible_match(add, plan, call):
    by_chance = add(name="order-147115")
    assert plan(containing="4711") == [[], [by_chance]]
    assert call("erasure_plans.preview", user="ann", containing="morning")["warnings"] == []
    (warning,) = call("erasure_plans.preview", user="ann", containing="order")["warnings"]
    assert "only in the name of their conversation" in warning


def test_an_internal_mark_does_not_create_an_echo(add, plan):
    said = add("My PIN is 4711.")
    add("Noted.", {REF: "pin-4711"}, role="assistant")
    assert plan(about=said) == [[said], []]


@pytest.mark.usefixtures("story")
def test_notes_are_erased_by_their_conversations_name_but_not_by_a_condition(plan):
    assert len(plan(where={"topic": {"$ne": "travel"}})[0]) == 2
    assert len(plan(containing="chat")[0]) == 3


@pytest.mark.usefixtures("story")
def test_an_undo_does_not_list_notes(call, context):
    plan = call("undo.preview", user="ann", writer=context().principal.actor)
    assert [change["text"] for change in plan["changes"]] == ["Good morning.", "It is sunny."]


@pytest.mark.usefixtures("story")
def test_counts_exclude_notes(add, call, operator):
    add(NO_WORDS, {ERASED_STEP: True}, role="tool")
    exported = call("people.export", user="ann")["messages"]
    assert {mark for message in exported for mark in message.get("metadata", ())} >= set(NOTE_MARKS)

    assert [person["messages"] for person in call("people.page")["items"]] == [2, 1]
    assert [agent["messages"] for agent in call("people.get", user="ann")["agents"]] == [2]
    assert [chat["messages"] for chat in call("conversations.page", user="ann")["items"]] == [2]
    assert call("people.preview", user="ann")["messages"] == 2
    assert call("erasures.preview", operator, kind="tenant")["messages"] == 3


@pytest.mark.usefixtures("story")
@pytest.mark.parametrize(
    ("row_filter", "texts"),
    [
        (Filter(), ["It is sunny.", "Good morning."]),
        (Filter(invoker="ann"), ["It is sunny."]),
        (Filter(invoker="ann", group="chat"), ["It is sunny."]),
        (Filter(role="ASSISTANT"), []),
    ],
)
def test_offset_paging_excludes_internal_notes(parts, run, context, row_filter, texts):
    rows, _ = run(parts.services.conversations.slice_rows(context(), Slice(row_filter, 1, 10, with_total=True)))
    _, total = run(parts.services.conversations.slice_rows(context(), Slice(row_filter, 0, 0, with_total=True)))
    assert ([row["content"] for row in rows], total) == (texts, len(texts) + 1)
