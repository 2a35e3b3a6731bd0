"""Why a reply has ended decides whether its calls may run, and whether it settles its turn."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog import Memory
from mnemolog.client.model_objects import prepare_reply
from mnemolog.domain.model_apis import streamed_calls
from mnemolog.domain.model_apis.finish_reasons import UNFINISHED, classify_ending
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
USE = {"type": "tool_use", "id": "c1", "name": "delete", "input": {"days": 3}}
ITEM = {"type": "function_call", "call_id": "c1", "name": "delete", "arguments": '{"days": 3'}
GEMINI = {"role": "model", "parts": [{"functionCall": {"name": "delete", "args": {"days": 3}}}]}
BEDROCK = {"role": "assistant", "content": [{"toolUse": {"toolUseId": "c1", "name": "delete", "input": {}}}]}
CHUNK = {"choices": [{"index": 0, "delta": call_tool("c1")}]}
LANGCHAIN = {"type": "ai", "content": "", "additional_kwargs": {}, "tool_calls": [{"id": "c1", "name": "delete"}]}


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture
def talk(memory, tenant):
    """The tests share a store and the key "1". `for_user` gives each test idempotency keys of its own."""
    return memory.for_user(tenant).conversation("chat")


def end(message, reason):
    return {"choices": [{"index": 0, "message": message, "finish_reason": reason}]}


def say(words, reason):
    return end({"role": "assistant", "content": words}, reason)


def respond(status, **fields):
    return {"object": "response", "status": status, "output": [ITEM], **fields}


@pytest.mark.parametrize(
    ("reply", "ending"),
    [
        (end(call_tool("c1"), "length"), "cut"),
        (end(call_tool("c1"), "content_filter"), "refused"),
        (end(call_tool("c1"), "insufficient_system_resource"), "failed"),
        ([CHUNK, {"choices": [{"delta": {}, "finish_reason": "length"}]}, {"choices": [], "usage": {}}], "cut"),
        ([CHUNK, {"error": {"message": "overloaded"}}], "failed"),
        ([{"data": CHUNK}, {"data": {"choices": [{"delta": {}, "finish_reason": "model_length"}]}}], "cut"),
        (respond("incomplete", incomplete_details={"reason": "max_output_tokens"}), "cut"),
        (respond("incomplete", incomplete_details={"reason": "content_filter"}), "refused"),
        ([{**ITEM, "status": "incomplete"}], "cut"),
        ([{"type": "response.failed", "response": respond("failed")}], "failed"),
        ({"role": "assistant", "content": [USE], "stop_reason": "schema_enforcement_failed"}, "refused"),
        ({"role": "assistant", "content": [USE], "stop_reason": "pause_turn"}, "paused"),
        (
            [
                {"type": "content_block_start", "index": 0, "content_block": USE},
                {"type": "message_delta", "delta": {"stop_reason": "max_tokens"}},
                {"type": "message_stop"},
            ],
            "cut",
        ),
        ({"candidates": [{"content": GEMINI, "finishReason": "MAX_TOKENS"}]}, "cut"),
        ({"candidates": [{"finishReason": "MALFORMED_FUNCTION_CALL", "finishMessage": "delete("}]}, "failed"),
        ({"output": {"message": BEDROCK}, "stopReason": "guardrail_intervened"}, "refused"),
        ({"message": call_tool(None), "done": True, "done_reason": "length"}, "cut"),
        ({**LANGCHAIN, "response_metadata": {"stop_reason": "max_tokens"}}, "cut"),
    ],
)
def test_no_call_of_an_unfinished_reply_is_offered(talk, reply, ending):
    turn = talk.begin_turn("Delete what is older than 365 days.", idempotency_key="1")
    assert (turn.finish(reply).unfinished, turn.calls) == (ending, [])

    retry = talk.begin_turn(turn.question.text, idempotency_key="1")
    assert (retry.answer, retry.calls) == (None, [])


@pytest.mark.parametrize(
    "reply",
    [
        {"choices": [{"finish_reason": "stop", "stop_reason": "error"}]},
        {"choices": [{"finish_reason": "stop"}, {"index": 1, "finish_reason": "length"}]},
        {"candidates": [{"finishReason": "STOP"}, {"index": 1, "finishReason": "SAFETY"}]},
        [{"type": "tool_use", "input": {"finish_reason": "error"}}, {"type": "mcp_call", "error": "timeout"}],
        [{"type": "finish-step", "finishReason": "length"}, {"type": "finish", "finishReason": "stop"}],
    ],
)
def test_only_the_last_reason_in_the_envelope_of_the_first_choice_counts(reply):
    assert classify_ending(reply) is None


def test_the_reason_is_read_from_googles_own_objects():
    types = pytest.importorskip("google.genai.types")
    candidate = types.Candidate(content=types.Content(**GEMINI), finish_reason=types.FinishReason.MAX_TOKENS)
    assert prepare_reply([types.GenerateContentResponse(candidates=[candidate])])["metadata"][UNFINISHED] == "cut"


def test_words_that_were_cut_at_their_limit_are_the_answer(talk):
    answer = talk.begin_turn("Well?", idempotency_key="1").finish(say("The fee is", "length"))
    assert (answer.metadata, talk.begin_turn("Well?", idempotency_key="1").answer) == ({}, answer)


def test_a_failed_reply_is_stored_but_settles_and_replaces_nothing(talk):
    for words in ("The fee", "The fee is 1"):
        turn = talk.begin_turn("Well?", idempotency_key="1")
        assert turn.answer is None
        failed = turn.finish(say(words, "error"))
        assert (failed.text, failed.unfinished) == (words, "failed")

    answer = turn.finish("The fee is 120.")
    talk.regenerate(answer.id).finish(say("It is", "error"))
    assert talk.begin_turn("Well?", idempotency_key="1").answer == answer


def test_the_words_of_a_failed_reply_reach_no_model(memory, talk, tenant):
    turn = talk.begin_turn("What is the storage fee?")
    turn.finish(say("The storage fee is 9", "error"))
    turn.finish("The storage fee is 120.")

    assert talk.begin_turn("Thanks.").messages[-2] == {"role": "assistant", "content": "The storage fee is 120."}
    recalled = memory.context("What is the storage fee?", user=tenant).text
    assert ("is 120" in recalled, "is 9" in recalled) == (True, False)


def test_a_program_that_runs_a_cut_call_by_itself_can_go_on(talk):
    turn = talk.begin_turn("Track both.", idempotency_key="1")
    turn.finish(call_tool("c1"))
    assert turn.finish(end(call_tool("c2", "Now the other."), "length")).calls == []

    talk.add_results(turn, {"c2": "Oslo"})
    assert turn.finish("Done.").text == "Done."


def stream_with_names(pieces):
    """Return chunks as some servers send them: each has the tool's name, and all calls have one index and no id."""
    fragments = [{"index": 0, "function": {"name": "save", "arguments": piece}} for piece in pieces]
    return [{"choices": [{"delta": {"tool_calls": [fragment]}}]} for fragment in fragments]


@given(st.lists(st.text('{}"\\ a'), max_size=4), st.integers(1, 5))
def test_a_streamed_call_ends_where_its_arguments_do(texts, size):
    arguments = json.dumps({"rows": [{"text": text} for text in texts]})
    pieces = [arguments[start : start + size] for start in range(0, len(arguments), size)]
    calls = streamed_calls.join_streamed_calls(stream_with_names(pieces * 2))
    assert [call["function"]["arguments"] for call in calls] == [arguments] * 2


def test_streamed_arguments_are_parsed_once(monkeypatch):
    parsed = []
    monkeypatch.setattr(streamed_calls, "_is_json", parsed.append)
    pieces = ['{"rows": [', *['{"id": 1}', ","] * 50, "{}]}", ""]
    streamed_calls.join_streamed_calls(stream_with_names(pieces))
    assert parsed == ["".join(pieces)]
