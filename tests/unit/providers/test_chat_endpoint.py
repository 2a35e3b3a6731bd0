"""Extraction copes with the reported quirks of real model endpoints."""

import asyncio
import json
import random

import pytest

from mnemolog.extraction.model import InvalidAnswer, Meter, ModelReader, ModelUnavailable, TextRefused
from mnemolog.extraction.pieces import TranscriptLine, split_line
from mnemolog.extraction.reading import PieceReader, make_prompt
from mnemolog.providers.chat_endpoint import ChatEndpoint
from tests.support import models

pytestmark = pytest.mark.unit
GOOD = '{"memories": ["Likes tea."]}'


@pytest.fixture(scope="module")
def served():
    with models.serving() as model:
        yield model


@pytest.fixture
def model(served):
    return served.reset()


@pytest.fixture
def read(model):
    reader = ModelReader(ChatEndpoint(model.url, "sk-secret", 60), "small", 6_000)

    def read_lines(*texts):
        lines = [
            TranscriptLine(n, ("user", "assistant")[n % 2], text, "Ann")
            for n, text in enumerate(texts or ["I like tea."])
        ]
        reading = asyncio.run(PieceReader(reader=reader, meter=Meter()).read(lines))
        return [sentence.text for sentence in reading.sentences if not sentence.dropped]

    return read_lines


def refuse(model, when, error, status=400, **headers):
    body = json.dumps({"error": error}).encode()
    model.says = lambda one: models.written(one, status, body, **headers) if when(one.body) else models.take_notes(one)


@pytest.mark.parametrize(
    ("when", "error"),
    [
        (lambda body: "temperature" in body, {"param": "temperature", "code": "unsupported_value"}),
        (lambda body: "max_tokens" in body, {"message": "not 'max_tokens', but 'max_completion_tokens'"}),
        (lambda body: body["response_format"]["type"] == "json_schema", "this response_format is unavailable"),
        (lambda body: "response_format" in body, "bad request"),
        (lambda body: body["messages"][0]["role"] == "system", "Developer instruction is not enabled for this model"),
        (lambda body: body.get("stream") is not False, "a stream of events"),
    ],
)
def test_an_option_that_the_endpoint_rejects_is_not_sent_again(model, read, when, error):
    refuse(model, when, error)
    assert read() == ["Noted: I like tea."]
    model.asked.clear()
    assert (read(), len(model.asked)) == (["Noted: I like tea."], 1)


@pytest.mark.parametrize(
    ("unusable", "working_format"),
    [("I noted that she likes tea.", "json_object"), ('{"notes": []}', None), ("", None)],
)
def test_a_format_that_is_accepted_but_gives_unusable_answers_is_abandoned(model, read, unusable, working_format):
    def answer(request):
        works = request.body.get("response_format", {}).get("type") == working_format
        models.said(request, GOOD if works else unusable)

    model.says = answer
    assert read() == ["Likes tea."]
    model.asked.clear()
    assert (read(), len(model.asked)) == (["Likes tea."], 1)


@pytest.mark.parametrize(
    ("answer", "notes"),
    [
        ('[{"text": "Likes tea.", "event": 0}]', ["Likes tea."]),
        ('```json\n["Likes tea."]\n```', ["Likes tea."]),
        ("[]", []),
        (f'She said ["tea"], so: {GOOD}', ["Likes tea."]),
    ],
)
def test_a_bare_list_is_accepted_if_the_answer_has_no_object(model, read, answer, notes):
    model.says = lambda request: models.said(request, answer)
    assert (read(), len(model.asked)) == (notes, 1)


def test_an_input_is_halved_until_it_fits_the_context_window(model, read):
    refuse(model, lambda body: len(body["messages"][-1]["content"]) > 1_500, {"type": "exceed_context_size_error"})
    assert read("I like tea. " + "So. " * 1_400 + "I like rum.") == ["Noted: I like tea.", "Noted: I like rum."]
    refuse(model.reset(), bool, {"code": "context_length_exceeded"})
    with pytest.raises(InvalidAnswer, match="context_length_exceeded"):
        read("So. " * 1_400)
    assert len(model.asked) < 8


def test_a_short_retry_after_is_awaited_and_a_long_one_is_passed_to_the_caller(model, read):
    refuse(model, lambda _: len(model.asked) < 3, {}, 429, **{"retry-after": "Thu, 01 Jan 2026 00:00:00 GMT"})
    assert read()
    refuse(model.reset(), bool, {}, 429, **{"retry-after": "600"})
    with pytest.raises(ModelUnavailable) as error:
        read()
    assert (error.value.retry_after, error.value.counts, len(model.asked)) == (600, False, 1)


@pytest.mark.parametrize("message", ["unknown model", "flagged: I have a rare disease", "wrong key sk-secret"])
def test_an_error_includes_the_reason_but_not_the_text_or_the_api_key(model, read, message):
    refuse(model, bool, {"code": "denied", "param": "model", "message": message}, 403)
    with pytest.raises(ModelUnavailable, match="403, code: denied, param: model") as error:
        read("I have a rare disease.")
    assert (message in str(error.value)) == (message == "unknown model")


@pytest.mark.parametrize(
    "content",
    [
        f'<think>Perhaps {{"memories": ["Hates tea."]}}?</think>{GOOD}',
        f"In the form {{…}}:\n```json\n{GOOD}\n```\nAnything {{else}}?",
        [{"type": "thinking"}, {"type": "text", "text": GOOD}],
        '{"memories": [{"text": "Likes tea."}, " ", "Likes  tea."]}',
    ],
)
def test_the_answer_is_extracted_from_surrounding_text(model, read, content):
    model.says = lambda one: models.said(one, content)
    assert read() == ["Likes tea."]


def test_a_model_without_a_system_role_gets_the_instructions_in_a_user_message(model, read):
    refuse(model, lambda body: body["messages"][0]["role"] == "system", "System role not supported")
    read()
    (_, refused), (_, accepted) = model.asked
    assert accepted["messages"][0]["content"].startswith(refused["messages"][0]["content"])
    assert (accepted["messages"][1:], accepted["response_format"]) == (
        refused["messages"][2:],
        refused["response_format"],
    )


def answer_with(model, **message):
    body = json.dumps({"choices": [{"message": {"content": "", **message}, "finish_reason": "stop"}]}).encode()
    model.says = lambda request: models.written(request, 200, body)


@pytest.mark.parametrize(
    "message", [{"reasoning_content": GOOD}, {"reasoning": GOOD}, {"tool_calls": [{"function": {"arguments": GOOD}}]}]
)
def test_an_answer_is_found_in_other_fields_if_the_content_is_empty(model, read, message):
    answer_with(model, **message)
    assert read() == ["Likes tea."]


def test_a_draft_in_the_reasoning_is_not_taken_as_the_answer(model, read):
    answer_with(model, reasoning_content=f"Perhaps {GOOD}? No.")
    with pytest.raises(ModelUnavailable, match="empty"):
        read()


def test_a_reasoning_model_gets_more_tokens(model, read):
    model.says = lambda one: models.said(one, *((GOOD,) if one.body["max_tokens"] > 4_000 else (None, "length")))
    assert read() == ["Likes tea."]


@pytest.mark.parametrize(
    "complaint",
    [
        "'max_tokens' is too large: 8000. This model's maximum context length is 8192 tokens",
        "max_tokens is too large: 8000. This model supports at most 4096 completion tokens",
    ],
)
@pytest.mark.parametrize("needs_limit", [False, True])
def test_the_token_limit_for_reasoning_fits_the_context_window(model, read, complaint, needs_limit):
    def think(request):
        limit = request.body.get("max_tokens", 5_000 if needs_limit else 4_096)
        if limit > 4_096:
            error = complaint if "max_tokens" in request.body else "max_tokens: Field required"
            models.written(request, 400, json.dumps({"error": {"message": error}}).encode())
        else:
            models.said(request, *((GOOD,) if limit > 1_500 else (None, "length")))

    model.says = think
    assert read() == ["Likes tea."]
    model.asked.clear()
    assert (read(), len(model.asked)) == (["Likes tea."], 1)


def test_a_raised_token_limit_is_discarded_if_it_did_not_help(model, read):
    model.says = lambda request: models.said(request, None, "length")
    with pytest.raises(InvalidAnswer):
        read()
    model.reset()
    read()
    assert [body["max_tokens"] for _, body in model.asked] == [1_000]


FAILURES = {
    "no credit": (400, {"error": {"message": "Your credit balance is too low"}}, TextRefused),
    "guardrail": (403, {"error": {"code": 403}}, TextRefused),
    "guardrail behind a router": (200, {"error": {"code": 403}}, TextRefused),
    "filter": (200, {"choices": [{"message": {}, "finish_reason": "content_filter"}]}, TextRefused),
    "empty": (200, {"choices": [{"message": {"content": None}, "finish_reason": "stop"}]}, TextRefused),
    "overloaded": (
        200,
        {"choices": [{"message": {"content": '{"mem'}, "finish_reason": "insufficient_system_resource"}]},
        ModelUnavailable,
    ),
    "cannot load": (500, {"error": "model requires more system memory"}, ModelUnavailable),
    "provider": (200, {"choices": [{"message": {"content": ""}, "finish_reason": "error"}]}, ModelUnavailable),
}


@pytest.mark.parametrize(("status", "body", "if_the_text"), FAILURES.values(), ids=FAILURES)
def test_a_probe_distinguishes_an_outage_from_a_rejected_text(model, read, status, body, if_the_text):
    def fail(request):
        models.written(request, status, json.dumps(body).encode())

    model.says = fail
    with pytest.raises(ModelUnavailable) as outage:
        read()
    assert not outage.value.counts
    model.says = lambda request: fail(request) if "I like tea" in model.questions[-1] else models.take_notes(request)
    prompt = make_prompt([TranscriptLine(0, "user", "I like tea.")])
    with pytest.raises(if_the_text) as refusal:
        asyncio.run(ChatEndpoint(model.url, "", 60).complete("small", prompt, Meter(), vary=False))
    assert getattr(refusal.value, "counts", True)


def test_an_outage_that_ends_before_the_probe_is_not_blamed_on_the_text(model, read):
    refuse(model, lambda _: len(model.asked) == 1, {}, 403)
    assert read() == ["Noted: I like tea."]


@pytest.mark.parametrize(
    ("text", "kept", "dropped"),
    [
        ("I am eating and I play chess.", "Plays chess.", ["The user plays the theremin.", "Ann is in a meeting."]),
        ("The user Ann, that is me, likes tea.", "Likes tea.", ["The user's name: Ann.", "The user owns a yacht."]),
        ("Ich habe zwei Katzen.", "Ann hält eine Katze.", ["Ann wohnt in Köln."]),
        ("我对花生过敏。", "用户吃了花生会不舒服。", ["用户住在北京。"]),
    ],
)
def test_only_sentences_supported_by_the_users_words_are_kept(model, read, text, kept, dropped):
    model.says = [(sentence, []) for sentence in (*dropped, kept, kept * 100)]
    assert read(text, "You own a yacht.") == [kept]


def test_splitting_preserves_all_characters_and_respects_the_size_limit():
    dice = random.Random(0)
    for alphabet in ("ab. \n", '"\\\0', "中。🙂", "0123", "a中 7"):
        text = "".join(dice.choices(alphabet, k=9_000))
        parts = list(split_line(TranscriptLine(7, "user", text, "Ann"), 1_000))
        assert "".join(part.text for part in parts) == text
        assert max(map(TranscriptLine.measure, parts)) <= 1_000
