"""The chat route reads an answer from every form of stream that OpenAI's own client reads."""

import json
from codecs import BOM_UTF8

import pytest

from mnemolog.gateway.openai.completions import Completion
from tests.support.chat_model import format_event

pytestmark = pytest.mark.unit
DONE = b"data: [DONE]\n\n"
FIRST, SECOND, STOP = format_event({"content": "Gre"}), format_event({"content": "en."}), format_event({}, "stop")
USAGE = b'data: {"choices": [], "usage": {"total_tokens": 7}}\n\n'
STOPPED_PIECES = format_event({"content": "Gre"}, "stop") + format_event({"content": "en."}, "stop")


def spread(event):
    """Return an event whose JSON spans several `data:` lines."""
    lines = json.dumps(json.loads(event.removeprefix(b"data:")), indent=1).splitlines()
    return "".join(f"data: {line}\n" for line in lines).encode() + b"\n"


def read(body, *, is_clean=True):
    completion = Completion()
    for line in body.splitlines(keepends=True):
        completion.read_lines(line)
    completion.read_end(is_clean=is_clean)
    return completion


BODIES = {
    "without a finish reason": FIRST + SECOND + DONE,
    "without [DONE]": FIRST + SECOND + STOP + USAGE,
    "with a finish reason on each chunk": STOPPED_PIECES + DONE,
    "with a finish reason on its reasoning": format_event({"reasoning_content": "Hm."}, "stop") + FIRST + SECOND + DONE,
    "over several lines": spread(FIRST) + SECOND + spread(STOP),
    "over several lines, with comments": spread(FIRST).replace(b"\n", b"\r\n: ping\r\n", 1) + SECOND + DONE,
    "over several lines, up to its end": FIRST + spread(format_event({"content": "en."}, "stop")).rstrip(),
    "without blank lines": (FIRST + SECOND + DONE).replace(b"\n\n", b"\n"),
    "after a byte order mark": BOM_UTF8 + FIRST + SECOND + DONE,
    "with other events": b"event: ping\ndata: alive\n\n" + FIRST + b"data:\n\n" + SECOND + DONE,
    "whole": BOM_UTF8 + b'\n {"choices": [\n{"message": {"content": "Green."}}]}',
}


@pytest.mark.parametrize("form", BODIES)
def test_an_answers_text_is_read_from_every_form_of_stream(form):
    completion = read(BODIES[form])
    assert (completion.has_ended, completion.has_answer, completion.get_reply()["content"]) == (True, True, "Green.")


@pytest.mark.parametrize("reason", ["error", "abort", "insufficient_system_resource"])
def test_error_finish_reasons_mark_the_answer_as_failed(reason):
    assert read(FIRST + format_event({}, reason) + USAGE + DONE).has_failed


def test_a_broken_connection_completes_an_answer_only_after_a_final_finish_reason():
    assert read(FIRST + STOP, is_clean=False).has_ended
    assert not read(STOPPED_PIECES, is_clean=False).has_ended
    assert not read(STOP + FIRST).has_ended


@pytest.mark.parametrize(
    "body", [b"", b"<html>Sign in</html>", b'{"answer": "Green."}', DONE, format_event({"words": "Green."}) + DONE]
)
def test_an_unrecognized_body_has_no_answer(body):
    assert not read(body).has_answer
