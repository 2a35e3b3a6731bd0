"""A reply's text is stored whatever else it contains, and nothing else is stored as speech."""

import base64
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.domain.chat.model_apis.messages import convert_message, convert_reply
from mnemolog.domain.chat.model_apis.parts import strip_media
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.integrity import canonical_json

pytestmark = pytest.mark.unit
PIECES = ["It is", " hun", "ter", "2."]
WORDS = "".join(PIECES)
DATA = base64.b64encode(bytes(range(256)) * 3).decode()
TEXT = {"type": "text", "text": WORDS}
OUTPUT = [
    {"type": "reasoning", "summary": [], "content": [{"type": "reasoning_text", "text": "Hm."}]},
    {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": WORDS}]},
]
GEMINI = {"role": "model", "parts": [{"text": "Hm.", "thought": True}, *({"text": piece} for piece in PIECES)]}
REPLIES = {
    "message": {"role": "assistant", "content": WORDS, "reasoning_content": "Hm.", "created": 17, "metadata": None},
    "completion": {"created": 17, "choices": [{"index": 0, "message": {"role": "assistant", "content": WORDS}}]},
    "refusal": {"role": "assistant", "content": None, "refusal": WORDS},
    "spoken": {"role": "assistant", "content": None, "audio": {"data": DATA, "transcript": WORDS}},
    "response": {"text": {"format": {"type": "text"}}, "output": OUTPUT},
    "output": OUTPUT,
    "blocks": {"type": "message", "role": "assistant", "content": [{"type": "thinking", "thinking": "Hm."}, TEXT]},
    "citations": [{"type": "text", "text": piece, "citations": [{"cited_text": "Hm."}]} for piece in PIECES],
    "gemini": {"candidates": [{"content": GEMINI}]},
    "gemini's parts": GEMINI["parts"],
    "parts": {"role": "assistant", "parts": [{"type": "step-start"}, {"type": "reasoning", "text": "Hm."}, TEXT]},
    "bedrock": {"output": {"message": {"role": "assistant", "content": [{"reasoningContent": {}}, {"text": WORDS}]}}},
    "ollama": {"done": True, "message": {"role": "assistant", "content": WORDS, "thinking": "Hm."}},
    "pieces": [None, *PIECES, None],
    "deltas": [{"role": "assistant"}, {"reasoning_content": "Hm."}, *({"content": piece} for piece in PIECES)],
    "two choices": [
        {"choices": [{"index": index, "delta": {"content": piece if index == 0 else "Hm."}}]}
        for piece in PIECES
        for index in (1, 0)
    ],
    "events": [
        *({"type": "response.output_text.delta", "delta": piece} for piece in PIECES),
        {"type": "response.output_text.done", "text": WORDS},
    ],
    "bedrock's events": [{"contentBlockDelta": {"delta": {"text": piece}}} for piece in PIECES],
    "bedrock's citations": [
        {"text": "It is"},
        {"citationsContent": {"content": [{"text": " hun"}, {"text": "ter"}], "citations": [{"title": "Hm."}]}},
        {"toolResult": {"content": [{"text": "Hm."}]}},
        {"text": "2."},
    ],
    "spoken deltas": [{"choices": [{"delta": {"audio": {"transcript": piece, "data": DATA}}}]} for piece in PIECES],
    "spoken events": [
        {"type": "response.audio.delta", "delta": "QUJD"},
        {"type": "response.reasoning_text.delta", "delta": "Hm."},
        *({"type": "response.audio.transcript.delta", "delta": piece} for piece in PIECES),
    ],
    "anthropic's events": [
        {"type": "content_block_delta", "delta": {"type": "compaction_delta", "content": "Hm."}},
        *({"type": "content_block_delta", "delta": {"type": "text_delta", "text": piece}} for piece in PIECES),
        {"type": "message_delta", "delta": {"stop_reason": "end_turn"}},
    ],
    "cohere 1": [
        {"event_type": "tool-calls-chunk", "text": "Hm."},
        *({"event_type": "text-generation", "text": piece} for piece in PIECES),
        {"event_type": "stream-end", "response": {"text": WORDS}},
    ],
    "cohere 2": [{"type": "content-delta", "delta": {"message": {"content": {"text": piece}}}} for piece in PIECES],
    **{
        f"vercel's {field}": [
            {"type": "start"},
            {"type": "reasoning-delta", field: "Hm."},
            {"type": "tool-input-delta", field: "{}"},
            *({"type": "text-delta", field: piece} for piece in PIECES),
        ]
        for field in ("delta", "text", "textDelta")
    },
    "inline thoughts": f"\n<think>Hm.</think>\n<thinking>So.</thinking>\n\n{WORDS}",
}
NAMES = st.text(max_size=5).map("x_{}".format)
VALUES = st.recursive(
    st.none() | st.integers() | st.floats() | st.binary() | st.text(st.characters()) | st.just(DATA),
    lambda values: st.lists(values, max_size=2) | st.dictionaries(NAMES | st.just("text"), values, max_size=2),
    max_leaves=4,
)
FIELDS = st.dictionaries(NAMES, VALUES, max_size=2)
PARTS = st.dictionaries(NAMES, VALUES, min_size=1, max_size=1) | st.fixed_dictionaries(
    {"type": NAMES}, optional=dict.fromkeys(("text", "content", "delta", "data"), VALUES)
)


def extend(value, draw, name="content"):
    """Add unknown fields to each object, and an unknown part to each list of parts."""
    if isinstance(value, dict):
        return {name: extend(field, draw, name) for name, field in value.items()} | draw(FIELDS)
    if not isinstance(value, list):
        return value
    elements = [extend(element, draw) for element in value]
    if name in {"content", "parts", "output"}:
        elements.insert(draw(st.integers(0, len(elements))), draw(PARTS))
    return elements


@pytest.mark.parametrize("name", REPLIES)
def test_the_text_of_a_reply_is_extracted(name):
    assert convert_reply(REPLIES[name])["text"] == WORDS


@given(st.sampled_from(list(REPLIES)), st.data())
def test_unknown_fields_and_parts_never_change_the_stored_text(name, data):
    message = convert_reply(extend(REPLIES[name], data.draw))
    assert message["text"] == WORDS
    assert DATA.encode() not in canonical_json.dumps(message)
    assert convert_reply(message) == message  # Both the client and the service convert each reply.


@pytest.mark.parametrize(
    ("part", "placeholder"),
    [
        ({"type": "media", "mime_type": "audio/mp3", "data": DATA}, "\n[audio]"),
        ({"inline_data": {"mime_type": "image/png", "data": b"QUJD"}}, "\n[image]"),
        ({"video": {"format": "mp4", "source": {"bytes": b"QUJD"}}}, "\n[video]"),
        ({"type": "hologram", "source": {"media_type": "model/obj", "data": DATA}}, "\n[file]"),
        (b"QUJD", "\n[file]"),
        ({"cachePoint": {"type": "default"}}, ""),
        ({"type": "hologram", "data": DATA, "url": f"data:model/obj;base64,{DATA}"}, ""),
    ],
)
def test_the_data_of_a_part_is_neither_sent_nor_stored(part, placeholder):
    message = convert_message({"role": "user", "content": [TEXT, part]})
    assert message["text"] == WORDS + placeholder
    assert message == convert_message({"role": "user", "content": [TEXT, strip_media(part)]})
    assert DATA not in json.dumps([message, strip_media(part)])


def test_text_parts_are_joined_with_newlines_and_split_surrogates_are_merged():
    assert convert_reply([TEXT, {"type": "tool_use"}, TEXT])["text"] == f"{WORDS}\n{WORDS}"
    assert convert_reply(["\ud83d", "\ude00"])["text"] == "\N{GRINNING FACE}"


def test_an_oversized_field_is_dropped_and_a_thinking_block_keeps_its_signature():
    thought = {"type": "thinking", "thinking": "Hm.", "signature": DATA}
    message = convert_reply({"content": [thought, TEXT], "logprobs": "so long " * 600_000})
    assert (message["text"], message["metadata"]) == (WORDS, {"parts": [thought], "mnemolog.omitted": ["logprobs"]})


@pytest.mark.parametrize(
    "fields",
    [{"reasoning_content": "Hm. " * 400_000}, {"content": f"<think>{'Hm. ' * 400_000}</think>Hi"}],
    ids=["field", "tag"],
)
def test_reasoning_that_is_too_large_leaves_a_mark(fields):
    assert convert_reply({"content": "Hi", **fields})["metadata"].keys() == {"mnemolog.omitted"}


def test_only_a_leading_think_block_is_moved_to_the_metadata():
    message = convert_reply(["<", "think>Hm.</think>\n", "Write <think>so</think>."])
    assert (message["text"], message["metadata"]) == ("Write <think>so</think>.", {"thinking": "Hm."})


@pytest.mark.parametrize(
    "reply",
    [
        {"answer": WORDS},
        {"generation": WORDS, "stop_reason": "stop"},
        [{"type": "speech", "value": WORDS}],
        {"content": {"value": WORDS}},
        [7],
        7,
        iter("a"),
    ],
)
def test_an_unknown_reply_without_text_is_refused(reply):
    with pytest.raises(ValueError, match=r"no words were found|must be a text"):
        convert_reply(reply)


@pytest.mark.parametrize(
    "reply",
    [
        None,
        {"role": "assistant", "tool_calls": [{"id": "1"}], "prefix": True},
        [OUTPUT[0], {"type": "function_call", "name": "look"}],
        {"role": "model", "parts": [{"functionCall": {"name": "look"}}]},
        [{"type": "thinking", "thinking": "Hm."}],
        "<think>Hm, or",
        [{"messageStart": {"role": "assistant"}}, {"contentBlockDelta": {"delta": {"toolUse": {"input": "{}"}}}}],
        [{"type": "content_block_start", "content_block": {"type": "tool_use"}}, {"type": "message_stop"}],
        [{"type": "start"}, {"type": "reasoning-delta", "delta": "Hm."}],
        {"promptFeedback": {"blockReason": "SAFETY"}, "modelVersion": "any"},
        [{"promptFeedback": {"blockReason": "SAFETY"}}],
        {"candidates": [{"finishReason": "A_NEW_FILTER"}]},
    ],
)
def test_a_reply_that_only_thinks_calls_a_tool_or_was_blocked_is_stored_without_text(reply):
    assert convert_reply(reply)["text"] == NO_WORDS
