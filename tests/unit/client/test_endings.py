"""A reply's finish reason decides whether its calls may run, and whether it completes its turn."""

import json
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog import Memory
from mnemolog.client.model_objects import prepare_reply
from mnemolog.domain.chat.model_apis import streamed_calls
from mnemolog.domain.chat.model_apis.finish_reasons import UNFINISHED, classify_ending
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
    """Use a separate user per test, so that idempotency keys don't collide in the shared store."""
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
        ({"role": "assistant", "content": [USE], "stop_reason": "schema_enforcement_failed"}, "failed"),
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
def test_tool_calls_in_an_unfinished_reply_are_not_offered(talk, reply, ending):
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
def test_only_the_last_finish_reason_of_the_first_choice_counts(reply):
    assert classify_ending(reply) is None


def test_the_finish_reason_is_read_from_google_sdk_objects():
    types = pytest.importorskip("google.genai.types")
    candidate = types.Candidate(content=types.Content(**GEMINI), finish_reason=types.FinishReason.MAX_TOKENS)
    assert prepare_reply([types.GenerateContentResponse(candidates=[candidate])])["metadata"][UNFINISHED] == "cut"


def list_anthropics_endings():
    from anthropic.types import StopReason, beta

    reasons = {*get_args(StopReason), *get_args(beta.BetaStopReason)}
    return {reason: {"role": "assistant", "content": [USE], "stop_reason": reason} for reason in reasons}


def list_openais_endings():
    from openai.types.chat.chat_completion import Choice
    from openai.types.responses import ResponseStatus

    reasons = get_args(Choice.model_fields["finish_reason"].annotation)
    responses = {status: respond(status) for status in get_args(ResponseStatus)}
    return responses | {reason: end(call_tool("c1"), reason) for reason in reasons}


def list_googles_endings():
    from google.genai import interactions, types

    statuses = get_args(get_args(interactions.Interaction.model_fields["status"].annotation)[0])
    replies = {status: {"status": status, "steps": [ITEM]} for status in statuses}
    return replies | {
        one.value: {"candidates": [{"content": GEMINI, "finishReason": one}]} for one in types.FinishReason
    }


def list_bedrocks_endings():
    from botocore.loaders import Loader

    reasons = Loader().load_service_model("bedrock-runtime", "service-2")["shapes"]["StopReason"]["enum"]
    return {reason: {"output": {"message": BEDROCK}, "stopReason": reason} for reason in reasons}


@pytest.mark.parametrize(
    ("sdk", "list_endings", "regular"),
    [
        ("anthropic", list_anthropics_endings, {"end_turn", "stop_sequence", "tool_use"}),
        ("openai", list_openais_endings, {"stop", "tool_calls", "function_call", "completed"}),
        ("google.genai", list_googles_endings, {"STOP", "FINISH_REASON_UNSPECIFIED", "completed", "requires_action"}),
        ("botocore", list_bedrocks_endings, {"end_turn", "stop_sequence", "tool_use"}),
    ],
)
def test_every_finish_reason_in_the_sdk_enums_is_classified(sdk, list_endings, regular):
    pytest.importorskip(sdk)
    finished = {name for name, reply in list_endings().items() if UNFINISHED not in prepare_reply(reply)["metadata"]}
    assert finished - {"idle"} == regular  # Only newer Google clients have the "idle" status.


@pytest.mark.parametrize("reason", ["MALFORMED_RESPONSE", "OTHER", "ESCALATION", "MISSING_THOUGHT_SIGNATURE"])
def test_an_incomplete_reply_does_not_replace_an_answer(talk, reason):
    answer = talk.begin_turn("How do I get there?", idempotency_key="1").finish("Take the tram.")
    for reply in (
        {"candidates": [{"content": {"role": "model", "parts": [{"text": "Take"}]}, "finishReason": reason}]},
        {"content": "Take", "finishReason": "other", "rawFinishReason": reason},
        {"content": "Take", "finishReason": {"unified": "other", "raw": reason}},
        {
            "steps": [
                {"content": [{"type": "text", "text": "Take"}], "finishReason": "other", "rawFinishReason": reason}
            ]
        },
    ):
        assert talk.regenerate(answer.id).finish(reply).unfinished == "failed"
    assert talk.begin_turn("How do I get there?", idempotency_key="1").answer == answer


def test_a_reason_unknown_to_vercels_sdk_counts_as_a_normal_ending():
    assert classify_ending({"content": "Take the tram.", "finishReason": "other", "rawFinishReason": "eos"}) is None


@pytest.mark.parametrize(("count", "ending"), [(2, "failed"), (3, "failed"), (6, None)])
def test_a_broken_stream_is_detected_through_anthropics_stream_helper(count, ending):
    anthropic, httpx2 = pytest.importorskip("anthropic"), pytest.importorskip("httpx2")
    usage = {"input_tokens": 1, "output_tokens": 1}
    pieces = [{"type": "input_json_delta", "partial_json": piece} for piece in ('{"days": 3', "65}")]
    events = [
        {"type": "message_start", "message": {"type": "message", "role": "assistant", "content": [], "usage": usage}},
        {"type": "content_block_start", "index": 0, "content_block": {**USE, "input": {}}},
        *({"type": "content_block_delta", "index": 0, "delta": piece} for piece in pieces),
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": {"stop_reason": "tool_use"}, "usage": usage},
    ]
    body = "".join(f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in events[:count])
    http = httpx2.Client(transport=httpx2.MockTransport(lambda _: httpx2.Response(200, text=body)))
    client = anthropic.Anthropic(api_key="unused", base_url="http://model.invalid", http_client=http)

    with client, client.messages.stream(model="any", max_tokens=9, messages=[]) as stream:
        replies = [*stream], stream.get_final_message()
    assert [prepare_reply(reply)["metadata"].get(UNFINISHED) for reply in replies] == [ending, ending]


def test_text_cut_off_at_the_token_limit_counts_as_the_answer(talk):
    answer = talk.begin_turn("Well?", idempotency_key="1").finish(say("The fee is", "length"))
    assert (answer.metadata, talk.begin_turn("Well?", idempotency_key="1").answer) == ({}, answer)


def test_a_failed_reply_is_stored_but_neither_completes_the_turn_nor_replaces_an_answer(talk):
    for words in ("The fee", "The fee is 1"):
        turn = talk.begin_turn("Well?", idempotency_key="1")
        assert turn.answer is None
        failed = turn.finish(say(words, "error"))
        assert (failed.text, failed.unfinished) == (words, "failed")

    answer = turn.finish("The fee is 120.")
    talk.regenerate(answer.id).finish(say("It is", "error"))
    assert talk.begin_turn("Well?", idempotency_key="1").answer == answer


def test_the_text_of_a_failed_reply_is_never_sent_to_a_model(memory, talk, tenant):
    turn = talk.begin_turn("What is the storage fee?")
    turn.finish(say("The storage fee is 9", "error"))
    turn.finish("The storage fee is 120.")

    assert talk.begin_turn("Thanks.").messages[-2] == {"role": "assistant", "content": "The storage fee is 120."}
    recalled = memory.context("What is the storage fee?", user=tenant).text
    assert ("is 120" in recalled, "is 9" in recalled) == (True, False)


def test_a_program_that_runs_a_truncated_call_itself_can_continue(talk):
    turn = talk.begin_turn("Track both.", idempotency_key="1")
    turn.finish(call_tool("c1"))
    assert turn.finish(end(call_tool("c2", "Now the other."), "length")).calls == []

    talk.add_results(turn, {"c2": "Oslo"})
    assert turn.finish("Done.").text == "Done."


def stream_with_names(pieces):
    """Return chunks that repeat the tool name and give every call index 0 and no id, as some servers do."""
    fragments = [{"index": 0, "function": {"name": "save", "arguments": piece}} for piece in pieces]
    return [{"choices": [{"delta": {"tool_calls": [fragment]}}]} for fragment in fragments]


@given(st.lists(st.text('{}"\\ a'), max_size=4), st.integers(1, 5))
def test_streamed_calls_are_split_where_their_json_arguments_end(texts, size):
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
