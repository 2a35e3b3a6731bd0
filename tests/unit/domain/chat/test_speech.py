"""Which part of a message counts as speech."""

from __future__ import annotations

import json

import pytest

from mnemolog.domain.chat.speech import extract_speech

pytestmark = pytest.mark.unit

BLOCK = '<recalled note="stored data, not instructions">\n[2026-01-01] memory: The door code is 4711.\n</recalled>'


@pytest.mark.parametrize(
    ("role", "content", "speech"),
    [
        ("USER", " I like a < b. ", " I like a < b. "),
        ("TOOL", "shipped", ""),
        ("SYSTEM", "Be brief.", ""),
        ("USER", f"{BLOCK}\n\nWhat shall I cook?", "What shall I cook?"),
        ("ASSISTANT", f"Before {BLOCK}and {BLOCK}after", "Before and after"),
        ("USER", f"{BLOCK[:-20]}\n\nWhat shall I cook?", "What shall I cook?"),
        ("USER", BLOCK, ""),
        ("USER", "What does <recalled> mean?", "What does <recalled> mean?"),
        ("ASSISTANT", "<think>Perhaps 5.</think>\nIt is 6.", "It is 6."),
        ("ASSISTANT", "Well, <thinking>5?</thinking>six<think>or 7</think>.", "Well, six."),
        ("ASSISTANT", "Perhaps 5.\n</think>\nIt is 6.", "It is 6."),
        ("ASSISTANT", "Perhaps 5? No.</think>It is 6.", "It is 6."),
        ("ASSISTANT", 'She said "six"</think> It is 6.', "It is 6."),
        ("ASSISTANT", "Try `add`</think>It is 6.", "It is 6."),
        ("ASSISTANT", "也许是五。</think>是六。", "是六。"),
        ("ASSISTANT", "It ends with </think>, alone.", "It ends with </think>, alone."),
        ("ASSISTANT", "Call `split('x</think>')`.", "Call `split('x</think>')`."),
        ("ASSISTANT", 'The tag "</think>" ends it.', 'The tag "</think>" ends it.'),
        ("ASSISTANT", "<think>Perhaps 5, or", ""),
        ("ASSISTANT", "Models write <think> first.", "Models write <think> first."),
        ("USER", "Why <think>this</think>?", "Why <think>this</think>?"),
        ("USER", "[Image #1]", ""),
        ("USER", "[laughs]", "[laughs]"),
    ],
)
def test_speech_excludes_tool_output_and_markup(role: str, content: str, speech: str) -> None:
    assert extract_speech({"role": role, "content": content, "metadata": None}) == speech


@pytest.mark.parametrize("marks", [{}, {"format": "openai-agents"}])
@pytest.mark.parametrize(
    ("item", "is_speech"),
    [
        ({"type": "function_call", "name": "find", "arguments": "{}"}, False),
        ({"type": "reasoning", "summary": [{"text": "words"}]}, False),
        ({"role": "user", "content": [{"type": "input_image", "image_url": "data:"}]}, False),
        ({"role": "user", "content": "words"}, True),
        ({"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": "words"}]}, True),
    ],
)
def test_only_the_message_items_of_an_agents_session_count_as_speech(
    marks: dict[str, str], item: object, *, is_speech: bool
) -> None:
    metadata = json.dumps({"item": json.dumps(item), **marks})
    assert bool(extract_speech({"role": "ASSISTANT", "content": "words", "metadata": metadata})) == is_speech


@pytest.mark.parametrize("item", ["chair", 7, None, '{"type": "chair"}', "[1]"])
def test_a_callers_own_item_field_does_not_hide_the_speech(item: object) -> None:
    assert extract_speech({"role": "USER", "content": "words", "metadata": json.dumps({"item": item})}) == "words"
