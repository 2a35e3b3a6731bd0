"""Exactly the calls that a program must run are extracted. A stream's calls are stored without the request."""

import copy
import json
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st
from langchain_core.messages import AIMessage, AIMessageChunk, ToolMessage

from mnemolog.client import Invalid
from mnemolog.client.model_objects import prepare_reply
from mnemolog.domain.chat.model_apis.calls import list_calls
from mnemolog.domain.chat.model_apis.messages import convert_reply
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import extract_calls

pytestmark = pytest.mark.unit
DECOY = {"type": "tool_use", "id": "decoy", "name": "decoy", "input": {}, "tool_calls": [{"id": "decoy"}]}
CALLS = [("a", "track", {"city": "Tromsø", "next": DECOY}), ("b", "track", {"city": "Oslo"}), ("c", "ring", {})]
PROMPT = "Be brief. Ann takes lithium."
HOSTED_ITEMS = [
    {"type": "web_search_call", "id": "w", "status": "completed", "action": {"type": "search", "query": "parcel"}},
    {"type": "code_interpreter_call", "id": "i", "code": "1", "container_id": "x"},
    {"type": "mcp_call", "id": "m", "name": "ask", "server_label": "wiki", "arguments": "{}"},
    {"type": "tool_search_call", "id": "t", "call_id": "t", "execution": "server", "arguments": {}},
    {"type": "shell_call", "call_id": "s", "action": {}, "environment": {"type": "container_reference"}},
    {"type": "clock_call", "id": "1", "call_id": "k"},
    {"type": "clock_call_output", "id": "2", "call_id": "k", "output": DECOY},
]
HOSTED_BLOCKS = [
    {"type": "server_tool_use", "id": "s", "name": "web_search", "input": {"query": DECOY}},
    {"type": "mcp_tool_use", "id": "m", "name": "ask", "server_name": "wiki", "input": {}},
    {"type": "novel_tool_use", "id": "n", "name": "novel", "input": {}},
    {"type": "novel_tool_result", "tool_use_id": "n", "content": [DECOY]},
]


def cut(arguments):
    text = json.dumps(arguments) if arguments else ""
    return [text[start : start + 7] for start in range(0, len(text), 7)]


def chunk(**delta):
    return {"choices": [{"index": 0, "delta": delta}]}


def make_chat(words, calls):
    def begin(index, call_id, name, piece=""):
        return chunk(tool_calls=[{"index": index, "id": call_id, "function": {"name": name, "arguments": piece}}])

    whole = [{"id": i, "type": "function", "function": {"name": n, "arguments": json.dumps(a)}} for i, n, a in calls]
    hosted = {"id": "srvtoolu_1", "type": "function", "function": {"name": "web_search", "arguments": "{}"}}
    yield {"choices": [{"message": {"role": "assistant", "content": words or None, "tool_calls": [hosted, *whole]}}]}
    opening = [chunk(role="assistant", content=words)]
    pieces = sorted((place, index, p) for index, call in enumerate(calls) for place, p in enumerate(cut(call[2])))
    interleaved = [*opening, *(begin(index, i, n) for index, (i, n, _) in enumerate(calls))]
    interleaved += [begin(index, None, None, piece) for _, index, piece in pieces]
    yield interleaved
    yield [each["choices"][0]["delta"] for each in interleaved]
    yield [{"type": "chunk", "chunk": each} for each in interleaved] + [{"type": "content.delta", "delta": words}]
    # Compatible servers repeat the id and name, and give each call the index 0.
    yield opening + [begin(0, i, n, piece) for i, n, a in calls for piece in cut(a) or [""]]
    yield [{"data": each} for each in (*opening, chunk(tool_calls=[{**call, "index": 0} for call in whole]))]


def make_responses(words, calls):
    items = [
        {"type": "function_call", "id": f"item-{i}", "call_id": i, "name": n, "arguments": json.dumps(a)}
        for i, n, a in calls
    ]
    message = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": words}]}
    response = {"instructions": PROMPT, "tools": [DECOY], "output": [*HOSTED_ITEMS, message, *items]}
    yield from (response, response["output"])
    events = [{"type": "response.created", "response": {**response, "output": []}}]
    events += [{"type": "response.output_text.delta", "output_index": 9, "delta": words}] if words else []
    for index, (item, call) in enumerate(zip(items, calls, strict=True)):
        events.append({"type": "response.output_item.added", "output_index": index, "item": {**item, "arguments": ""}})
        kind = "response.function_call_arguments.delta"
        events += [{"type": kind, "output_index": index, "delta": piece} for piece in cut(call[2])]
    end = {"type": "response.completed", "response": response}
    yield from (events, [*events, end], [events[0], end])


def make_anthropic(words, calls):
    blocks = [*HOSTED_BLOCKS, *({"type": "tool_use", "id": i, "name": n, "input": a} for i, n, a in calls)]
    message = {"type": "message", "role": "assistant", "content": [{"type": "text", "text": words}, *blocks]}
    yield from (message, message["content"])
    events = [{"type": "message_start", "message": {**message, "content": []}}]
    events += [{"type": "content_block_delta", "index": 9, "delta": {"type": "text_delta", "text": words}}]
    for index, block in enumerate(blocks):
        events.append({"type": "content_block_start", "index": index, "content_block": {**block, "input": {}}})
        deltas = ({"type": "input_json_delta", "partial_json": piece} for piece in cut(block.get("input")))
        events += [{"type": "content_block_delta", "index": index, "delta": delta} for delta in deltas]
    yield from (events, [*events, {"type": "message_stop", "message": message}])


def make_gemini(words, calls):
    hosted = [{"executableCode": {"code": "1"}}, {"toolCall": {"id": "s", "toolType": "GOOGLE_SEARCH_WEB", "args": {}}}]
    for field in ("functionCall", "function_call"):
        parts = [{"text": words}, *hosted, *({field: {"name": n, "args": a}} for _, n, a in calls)]
        whole, *chunks = (
            {"candidates": [{"index": 0, "content": {"role": "model", "parts": chosen}}]}
            for chosen in (parts, *([part] for part in parts))
        )
        yield from (whole, chunks)


def make_interactions(words, calls):
    asked = {"type": "user_input", "content": [{"type": "text", "text": PROMPT}]}
    steps = [{"type": "google_search_call", "id": "s", "arguments": {"queries": ["parcel"]}}]
    steps += [{"type": "function_call", "id": i, "name": n, "arguments": a} for i, n, a in calls]
    said = {"type": "model_output", "content": [{"type": "text", "text": words}]}
    yield {"system_instruction": PROMPT, "steps": [DECOY, asked, said, *steps]}
    events = [{"event_type": "step.delta", "index": 9, "delta": {"type": "text", "text": words}}]
    for index, step in enumerate(steps):
        events.append({"event_type": "step.start", "index": index, "step": {**step, "arguments": {}}})
        deltas = ({"type": "arguments_delta", "arguments": piece} for piece in cut(step["arguments"]))
        events += [{"event_type": "step.delta", "index": index, "delta": delta} for delta in deltas]
    yield events


def make_bedrock(words, calls):
    uses = [{"toolUseId": "s", "name": "nova_grounding", "type": "server_tool_use", "input": {"query": "parcel"}}]
    uses += [{"toolUseId": i, "name": n, "input": a} for i, n, a in calls]
    content = [{"text": words}, *({"toolUse": use} for use in uses)]
    yield {"output": {"message": {"role": "assistant", "content": content}}}
    events = [{"messageStart": {"role": "assistant"}}]
    events += [{"contentBlockDelta": {"contentBlockIndex": 9, "delta": {"text": words}}}] if words else []
    for index, use in enumerate(uses):
        start = {"toolUse": {name: value for name, value in use.items() if name != "input"}}
        events.append({"contentBlockStart": {"contentBlockIndex": index, "start": start}})
        deltas = ({"toolUse": {"input": piece}} for piece in cut(use["input"]))
        events += [{"contentBlockDelta": {"contentBlockIndex": index, "delta": delta}} for delta in deltas]
    yield [*events, {"messageStop": {"stopReason": "tool_use"}}, {"metadata": {"usage": {}}}]


def make_mistral_agents(words, calls):
    entries = [{"type": "function.call", "id": "e", "tool_call_id": i, "name": n, "arguments": a} for i, n, a in calls]
    hosted = {"type": "tool.execution", "id": "s", "name": "web_search", "arguments": "{}"}
    yield {"outputs": [hosted, {"type": "message.output", "content": words}, *entries]}
    events = [{**hosted, "type": "tool.execution.started"}, {"type": "message.output.delta", "content": words}]
    for index, entry in enumerate(entries):
        head = {**entry, "type": "function.call.delta", "output_index": index}
        events += [{**head, "arguments": piece} for piece in cut(entry["arguments"]) or [""]]
    yield from (events, [{"event": event["type"], "data": event} for event in events])


def make_ollama(words, calls):
    whole = [{"function": {"name": n, "arguments": a}} for _, n, a in calls]
    yield {"message": {"role": "assistant", "content": words, "tool_calls": whole}}
    messages = [{"content": words}, *({"content": "", "tool_calls": [call]} for call in whole)]
    yield [{"message": {"role": "assistant", **message}} for message in messages]


def make_langchain(words, calls):
    blocks = [{"type": "tool_use", "id": i, "name": n, "input": a} for i, n, a in calls]
    content = [{"type": "text", "text": words}, *HOSTED_BLOCKS, *blocks]
    message = AIMessage(content, tool_calls=[{"id": i, "name": n, "args": a} for i, n, a in calls])
    yield message
    chunks = [AIMessageChunk(words)]
    for index, (call_id, name, arguments) in enumerate(calls):
        pieces = [{"id": call_id, "name": name, "args": ""}, *({"args": piece} for piece in cut(arguments))]
        chunks += [AIMessageChunk("", tool_call_chunks=[{**piece, "index": index}]) for piece in pieces]
    yield from (chunks, sum(chunks[1:], chunks[0]))
    earlier = [AIMessage("", tool_calls=[{"id": "z", "name": "look", "args": {}}]), ToolMessage("42", tool_call_id="z")]
    yield [*earlier, *chunks]


def make_vercel(words, calls):
    parts = [{"type": "tool-call", "toolCallId": "s", "toolName": "search", "input": {}, "providerExecuted": True}]
    parts += [{"type": "tool-call", "toolCallId": i, "toolName": n, "input": a} for i, n, a in calls]
    results = [{**part, "type": "tool-result", "output": DECOY} for part in parts]
    text, request = {"type": "text", "text": words}, {"body": {"system": PROMPT}}
    step = {"content": [text, *parts], "request": request, "response": {"body": {"instructions": PROMPT}}}
    yield from (step, {**step, "toolCalls": parts}, {"steps": [step]}, [text, *parts, *results])
    earlier = {"type": "tool-call", "toolCallId": "z", "toolName": "look", "input": {}}
    start = {"type": "start-step", "request": request}
    events = [start, earlier, {**earlier, "type": "tool-result", "output": 42}, start]
    events += [{"type": "text-delta", "id": "0", "text": words}] if words else []
    for call_id, name, arguments in calls:
        events.append({"type": "tool-input-start", "id": call_id, "toolName": name})
        events += [{"type": "tool-input-delta", "id": call_id, "delta": piece} for piece in cut(arguments)]
    yield from (events, [*events, *parts, *results, {"type": "finish"}])
    yield [{"type": "text-delta", "delta": words}, *({**part, "type": "tool-input-available"} for part in parts)]
    shown = [{"type": f"tool-{n}", "toolCallId": i, "state": "input-available", "input": a} for i, n, a in calls]
    done = {"type": "tool-look", "toolCallId": "z", "state": "output-available", "input": {}, "output": 42}
    yield {"role": "assistant", "parts": [{"type": "step-start"}, done, {"type": "step-start"}, text, *shown]}


WITHOUT_IDS = (make_gemini, make_ollama)
MAKERS = (
    *(make_chat, make_responses, make_anthropic, make_interactions, make_bedrock),
    *(make_mistral_agents, make_langchain, make_vercel, *WITHOUT_IDS),
)


def read_calls(reply):
    calls = list_calls(prepare_reply(reply).get("metadata", {}))
    return [(call["id"], call["name"], json.loads(call["arguments"])) for call in calls]


@pytest.mark.parametrize("make", MAKERS)
@pytest.mark.parametrize("words", ["Let me look.", ""])
@pytest.mark.parametrize("calls", [CALLS, [CALLS[2], ("d", "ring", {})], []], ids=["parallel", "twice", "none"])
def test_tool_calls_are_extracted_without_storing_the_request(make, words, calls):
    expected = [("" if make in WITHOUT_IDS else call_id, name, arguments) for call_id, name, arguments in calls]
    for number, reply in enumerate(make(words, calls)):
        before = copy.deepcopy(reply)
        message = prepare_reply(reply)
        assert (message["text"], read_calls(reply)) == (words or NO_WORDS, expected), number
        assert "lithium" not in json.dumps(message)
        assert "delta" not in json.dumps(message)
        assert convert_reply(message) == message  # Both the client and the service convert each reply.
        assert reply == before


@pytest.mark.parametrize(
    ("item", "name", "arguments"),
    [
        ({"type": "computer_call", "action": {"type": "click"}}, "computer", {"type": "click"}),
        ({"type": "apply_patch_call", "operation": {"path": "a"}}, "apply_patch", {"path": "a"}),
        (
            {"type": "shell_call", "action": {"commands": []}, "environment": {"type": "local"}},
            "shell",
            {"commands": []},
        ),
        ({"type": "tool_search_call", "execution": "client", "arguments": {"for": "x"}}, "tool_search", {"for": "x"}),
        ({"type": "custom_tool_call", "name": "sql", "input": "SELECT 1"}, "sql", "SELECT 1"),
        ({"type": "mcp_approval_request", "name": "ask", "server_label": "wiki", "arguments": "{}"}, "ask", {}),
        ({"type": "teleport_call", "status": "completed", "to": "Oslo"}, "teleport", {"to": "Oslo"}),
    ],
)
def test_built_in_and_unknown_tools_that_the_program_runs_count_as_calls(item, name, arguments):
    item = {**item, "call_id": "a"}
    events = [{"type": f"response.output_item.{end}", "output_index": 0, "item": item} for end in ("added", "done")]
    assert read_calls({"output": [item]}) == read_calls(events) == [("a", name, arguments)]


def list_offered(reply):
    return [json.loads(call.arguments) for call in extract_calls(prepare_reply(reply).get("metadata"))]


@pytest.mark.parametrize("make", MAKERS)
def test_a_broken_stream_offers_only_complete_calls(make):
    arguments = {"only": {"order": 7}, "notify": False}
    for stream in (reply for reply in make("So.", [("a", "cancel", arguments)]) if isinstance(reply, list)):
        assert list_offered(stream) == [arguments]
        for count in range(1, len(stream)):
            with suppress(Invalid):  # A truncated stream may have no text or calls yet.
                calls = extract_calls(prepare_reply(stream[:count]).get("metadata"))
                assert [json.loads(call.arguments) for call in calls if call.name == "cancel"] in ([], [arguments])


@pytest.mark.parametrize(
    ("start", "stop"),
    [
        (
            {"type": "content_block_start", "index": 0, "content_block": {"type": "tool_use", "id": "a", "name": "x"}},
            {"type": "content_block_stop", "index": 0},
        ),
        (
            {"contentBlockStart": {"contentBlockIndex": 0, "start": {"toolUse": {"toolUseId": "a", "name": "x"}}}},
            {"contentBlockStop": {"contentBlockIndex": 0}},
        ),
        ({"type": "tool-input-start", "id": "a", "toolName": "x"}, {"type": "tool-input-end", "id": "a"}),
        (
            chunk(tool_calls=[{"index": 0, "id": "a", "function": {"name": "x", "arguments": ""}}]),
            {"choices": [{"delta": {}, "finish_reason": "tool_calls"}]},
        ),
        (
            {"candidates": [{"content": {"parts": [{"functionCall": {"name": "x", "willContinue": True}}]}}]},
            {"candidates": [{"content": {"parts": [{"functionCall": {}}]}}]},
        ),
        (
            AIMessageChunk("", tool_call_chunks=[{"index": 0, "id": "a", "name": "x", "args": ""}]),
            AIMessageChunk("", response_metadata={"stop_reason": "tool_use"}),
        ),
    ],
)
def test_a_call_without_arguments_is_offered_once_its_stream_has_closed_it(start, stop):
    assert (list_offered([start]), list_offered([start, stop])) == ([], [{}])
    if isinstance(start, AIMessageChunk):
        assert (list_offered(start), list_offered(start + stop)) == ([], [{}])


def test_legacy_and_custom_calls_of_chat_completions_are_found():
    pieces = [{"name": "track", "arguments": ""}, {"arguments": '{"n":'}, {"arguments": "1}"}]
    assert read_calls([chunk(function_call=piece) for piece in pieces]) == [("", "track", {"n": 1})]
    custom = {"id": "a", "type": "custom", "custom": {"name": "sql", "input": "SELECT 1"}}
    assert read_calls({"role": "assistant", "tool_calls": [custom]}) == [("a", "sql", "SELECT 1")]


def test_openai_style_fragments_wrapped_in_coheres_events_are_found():
    def wrap(kind, **call):
        return {"type": f"tool-call-{kind}", "index": 0, "delta": {"message": {"tool_calls": call}}}

    pieces = [wrap("delta", function={"arguments": piece}) for piece in cut({"city": "Oslo"})]
    assert read_calls([wrap("start", id="a", function={"name": "track"}), *pieces]) == [
        ("a", "track", {"city": "Oslo"})
    ]


def test_gemini_streamed_arguments_are_assembled_and_automatically_run_calls_are_skipped():
    def respond(part, **more):
        return {"candidates": [{"content": {"role": "model", "parts": [part]}}], **more}

    values = [{"jsonPath": "$.city", "stringValue": "Os"}, {"jsonPath": "$.city", "stringValue": "lo"}]
    pieces = [{"name": "track", "willContinue": True}, *({"partialArgs": [value]} for value in values), {}]
    chunks = [respond({"functionCall": piece}) for piece in pieces]
    assert read_calls(chunks) == [("", "track", {"city": "Oslo"})]
    history = [{"role": "user", "parts": [{"function_response": {"name": "track", "response": {}}}]}]
    history.append({"role": "model", "parts": [{"text": "In Oslo."}]})
    assert read_calls([*chunks, respond({"text": "In Oslo."}, automatic_function_calling_history=history)]) == []


def test_a_call_with_invalid_arguments_or_a_long_id_is_still_extracted():
    broken = AIMessage("So.", invalid_tool_calls=[{"id": "a", "name": "track", "args": '{"ci', "error": None}])
    assert list_calls(prepare_reply(broken)["metadata"]) == [{"id": "a", "name": "track", "arguments": '{"ci'}]
    huge = {"type": "tool_use", "id": "a", "name": "write", "input": {"text": "so long " * 200_000}}
    metadata = prepare_reply([{"type": "text", "text": "So."}, huge])["metadata"]
    assert list_calls(metadata) == [{"id": "a", "name": "write", "arguments": "{}"}]
    long_id = "call__thought__" + "QUJD" * 100
    assert read_calls(next(make_chat("", [(long_id, "ring", {})]))) == [(long_id, "ring", {})]


@pytest.mark.parametrize(
    "reply",
    [
        [],
        [
            {"type": "message_start", "message": {"type": "message", "role": "assistant", "content": []}},
            {"type": "ping"},
            {"type": "message_delta", "delta": {"stop_reason": "end_turn"}},
            {"type": "message_stop"},
        ],
        [{"messageStart": {"role": "assistant"}}, {"messageStop": {"stopReason": "end_turn"}}, {"metadata": {}}],
        [{"type": f"response.{end}", "response": {"instructions": PROMPT}} for end in ("created", "completed")],
        [{"type": "start"}, {"type": "start-step", "request": {"body": PROMPT}}, {"type": "finish"}],
        [{"choices": [{"delta": {}, "finish_reason": "stop"}]}, {"choices": [], "usage": {"total_tokens": 1}}],
        {"candidates": [{"finish_reason": "MAX_TOKENS", "index": 0}]},
        {"prompt_feedback": {"block_reason": "SAFETY"}, "automatic_function_calling_history": [{"text": PROMPT}]},
    ],
)
def test_an_empty_reply_is_an_empty_answer(reply):
    message = convert_reply(reply)
    assert message["text"] == NO_WORDS
    assert message.get("metadata", {}).keys() <= {"finish_reason", "prompt_feedback"}


def test_a_stream_with_unknown_events_that_may_contain_text_is_refused():
    with pytest.raises(ValueError, match="no words were found"):
        convert_reply([{"type": "message_start"}, {"type": "speech_delta", "value": "Hello"}, {"type": "message_stop"}])


def test_a_stream_that_fails_before_any_text_is_marked_as_failed():
    message = convert_reply([{"type": "message_start"}, {"type": "error", "error": "Overloaded"}])
    assert (message["text"], message["metadata"]) == (NO_WORDS, {"mnemolog.unfinished": "failed"})


FIELDS = st.sampled_from(
    "type id index name tool_calls function arguments args delta parts content item toolCallId state functionCall "  # noqa: SIM905 - shorter than the list
    "partialArgs choices role message data chunk".split()
)
WORDS = st.sampled_from(["", "a", "}", "tool_use", "tool-call", "tool_result", "x.delta", "x.done", "tool", "custom"])
JUNK = st.recursive(
    st.none() | st.integers(0, 1) | WORDS,
    lambda values: st.lists(values, max_size=3) | st.dictionaries(FIELDS, values, max_size=4),
    max_leaves=12,
)


@given(st.lists(st.dictionaries(FIELDS, JUNK, max_size=4), max_size=3))
def test_malformed_parts_give_calls_or_a_clear_refusal(parts):
    calls = list_calls({"parts": parts, "tool_calls": parts})
    try:
        calls += list_calls(convert_reply(parts).get("metadata", {}))
    except ValueError as error:
        assert "no words were found" in str(error)  # noqa: PT017 - both outcomes are right
    assert all(isinstance(call[name], str) for call in calls for name in ("id", "name", "arguments"))
