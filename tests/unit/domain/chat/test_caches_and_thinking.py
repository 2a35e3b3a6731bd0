"""Cache breakpoints are placed where a provider accepts them, and only Claude's signed thinking is dropped."""

import pytest

from mnemolog.domain.chat.model_apis.caching import add_history_breakpoints, add_request_breakpoints
from mnemolog.domain.chat.model_apis.thinking import drop_signed_thinking, is_signed_thinking

pytestmark = pytest.mark.unit
HOUR = {"cache_control": {"type": "ephemeral", "ttl": "1h"}}
MINUTES = {"cache_control": {"type": "ephemeral"}}
TOOL = {"type": "function", "function": {"name": "track"}, **HOUR}
PICTURE = {"type": "image_url", "image_url": {"url": "data:,"}}


def say(content, role="user"):
    return {"role": role, "content": content}


def make_chat():
    answer = say("Noted.", "assistant")
    return [say("One."), answer, say("Two."), answer, say("Three."), answer, say("Four.")]


def find_marked(messages):
    return [place for place, message in enumerate(messages) if "cache" in str(message)]


@pytest.mark.parametrize(
    ("fields", "places", "marking"),
    [
        ({"model": "gpt-5.6"}, [], "unnamed"),
        ({"prompt_cache_options": {"mode": "explicit"}}, [], "unnamed"),
        ({"prompt_cache_options": {"ttl": "30m"}}, [2, 4], "marked"),
        (HOUR, [2, 4], "marked"),
        ({"tools": [TOOL] * 2}, [2, 4], "marked"),
        ({**HOUR, "tools": [TOOL] * 2}, [4], "marked"),
        ({**HOUR, "tools": [TOOL] * 3}, [], "no-room"),
    ],
)
def test_cache_marks_follow_the_request_format_and_its_limit(fields, places, marking):
    body = {"messages": make_chat(), **fields}
    messages, outcome = add_request_breakpoints(body)
    assert (find_marked(messages), outcome) == (places, marking)
    assert body["messages"] == make_chat()


def test_a_first_question_needs_no_cache_mark():
    assert add_request_breakpoints({"messages": [say("One.")]}) == ([say("One.")], None)


def test_no_cache_mark_expires_before_a_later_one():
    chat = make_chat()
    chat[3] = say([{"type": "text", "text": "Noted.", **HOUR}], "assistant")
    messages, _ = add_request_breakpoints({"messages": chat, **MINUTES})
    assert messages[2]["content"] == [{"type": "text", "text": "Two.", **HOUR}]
    assert messages[4]["content"] == [{"type": "text", "text": "Three.", **MINUTES}]


@pytest.mark.parametrize(
    "steps",
    [
        [say(None, "assistant"), say("Done.", "tool"), say([{"type": "text", "text": "The picture:"}, PICTURE])],
        [say([{"type": "tool_use", "id": "c"}], "assistant"), say([{"type": "tool_result", "tool_use_id": "c"}])],
        [{"type": "function_call", "call_id": "c"}, {"type": "function_call_output", "call_id": "c"}],
    ],
)
def test_tool_steps_do_not_move_the_cache_marks(steps):
    marked = add_history_breakpoints(make_chat(), MINUTES)
    assert (
        add_history_breakpoints([*make_chat(), *steps], MINUTES)
        == add_history_breakpoints([*marked, *steps], MINUTES)
        == marked + steps
    )


def test_a_multi_message_question_has_one_cache_mark_on_its_last_text():
    chat = make_chat()
    chat[5:5] = [say([{"type": "text", "text": "This one."}, PICTURE, {"type": "text", "text": " "}]), say([PICTURE])]
    messages = add_history_breakpoints(chat, MINUTES)
    assert (find_marked(messages), find_marked(messages[5]["content"])) == ([2, 5], [0])


@pytest.mark.parametrize(
    "block",
    [
        {"type": "thinking", "thinking": "", "signature": "x"},
        {"type": "redacted_thinking", "data": "x"},
        {"type": "reasoning.text", "format": "anthropic-claude-v1", "text": "Hm."},
        {"type": "reasoning.text", "format": "unknown", "signature": "x"},
        {"type": "reasoning_content", "reasoning_content": {"text": "Hm.", "signature": "x"}},
        {"type": "reasoning", "reasoning": "Hm.", "extras": {"signature": "x"}},
        {"type": "non_standard", "value": {"type": "redacted_thinking", "data": "x"}},
        {"type": "reasoning", "id": "__fake_id__", "encrypted_content": "x"},
        {"type": "reasoning", "provider_data": {"thinking_blocks": [{"type": "redacted_thinking"}]}},
    ],
)
def test_claude_thinking_blocks_are_detected_in_every_format(block):
    assert is_signed_thinking(block)


def test_other_reasoning_fields_and_gemini_signatures_are_preserved():
    message = {
        "content": [
            {"type": "text", "text": "Hi.", "extras": {"signature": "x"}},
            {"type": "thinking", "thinking": "Hm."},
        ],
        "reasoning_content": "Hm.",
        "reasoning_details": [
            {"type": "reasoning.text", "format": "google-gemini-v1", "signature": "x"},
            {"type": "reasoning.text", "format": "unknown", "signature": None},
            {"type": "reasoning", "id": "rs_1", "encrypted_content": "x"},
        ],
        "tool_calls": [{"id": "c", "extra_content": {"google": {"thought_signature": "x"}}}],
    }
    assert drop_signed_thinking({**message, "thinking_blocks": [{"type": "thinking", "signature": "x"}]}) == message
