"""Oversized and malformed tool results are still stored, because rejecting one would make the tool run again."""

import base64
import json
from datetime import date

import httpx
import pytest

from mnemolog import Memory, Publisher
from mnemolog.domain.chat.model_apis.results import RESULT_FIELDS, format_result
from mnemolog.domain.integrity import canonical_json
from tests.support.served_folder import serve_folder
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
CYCLE: list[object] = []
CYCLE += [CYCLE, CYCLE]
PNG = base64.b64encode(b"\x89PNG\r\n\x1a\n" + bytes(range(256)) * 9).decode()
PDF = base64.b64encode(b"%PDF-1.7" + bytes(range(256)) * 9).decode()
LARGE = "first\n" + '"\x01日\n' * 90_000 + "last"
QUESTION = {"role": "user", "content": "Go."}


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with serve_folder(tmp_path_factory.mktemp("results") / "data") as served:
        yield served


@pytest.fixture(scope="module")
def memory(url):
    with Memory(url) as opened:
        yield opened


@pytest.fixture
def talk(memory, tenant):
    return memory.conversation("chat", user=tenant)


def has_both_ends_and_a_mark(text):
    return text.startswith("first") and text.endswith("last") and "characters are not stored" in text


def publish(url, user, messages):
    """Post a turn as raw JSON that contains an escaped lone surrogate, as a non-Python client might."""
    data = {"user": user, "conversation": "chat", "messages": messages}
    event = {"specversion": "1.0", "id": user, "type": "conversations.add.v1", "source": "shop", "data": data}
    headers = {"content-type": "application/cloudevents+json", "prefer": "wait=20"}
    httpx.post(f"{url}/commands", content=json.dumps(event), headers=headers, trust_env=False).raise_for_status()


@pytest.mark.parametrize(
    ("result", "text"),
    [
        ("cut \ud83d", "cut \ufffd"),
        ({date(2024, 5, 1): b"\xff", (1, 2): "\x00"}, '{"2024-05-01": "[file]", "(1, 2)": "\\u0000"}'),
        (CYCLE, json.dumps(["[the tool returned a list that cannot be written as JSON]"] * 2)),
        ({"mimeType": "audio/wav", "data": "Qk" * 900}, '{"mimeType": "audio/wav", "data": "[audio]"}'),
        (None, "null"),
        ("\x00 ", "\x00 "),
        ("", ""),
        (b"3 passed in the caf\xe9\n", "3 passed in the caf\ufffd\n"),
        ({"out": "Grüße".encode(), "err": b""}, '{"out": "Grüße", "err": ""}'),
        (base64.b64decode(PNG), "[file]"),
        (TimeoutError(), "TimeoutError"),
        (KeyError("paid"), "KeyError: 'paid'"),
    ],
    ids=["surrogate", "keys", "cycle", "sound", "none", "control", "empty", "log", "output", "png", "timeout", "error"],
)
def test_any_tool_result_completes_its_call(talk, result, text):
    turn = talk.begin_turn("Go.")
    turn.finish(call_tool("c" * 13_000))
    assert turn.add_result(turn.calls[0], result).text == text
    assert talk.regenerate(turn.question.id).calls == []


@pytest.mark.parametrize(
    "arguments", [{"path": "a.png", "data": PNG}, {"gene": "ACGT" * 70}, {"wei": 10**19}], ids=["file", "gene", "sum"]
)
def test_a_tool_call_keeps_the_arguments_that_the_model_wrote(talk, arguments):
    anthropic = {"role": "assistant", "content": [{"type": "tool_use", "id": "c1", "name": "save", "input": arguments}]}
    gemini = {"role": "model", "parts": [{"functionCall": {"name": "save", "args": arguments}}]}
    for reply in (anthropic, gemini):
        turn = talk.begin_turn("Go.")
        turn.finish(reply)
        assert [json.loads(call.arguments) for call in turn.calls] == [arguments]
        assert talk.regenerate(turn.question.id).calls == turn.calls


def test_an_oversized_call_is_never_offered_and_other_calls_keep_their_arguments(url, talk, tenant):
    inputs = {"c1": {"text": "a line " * 150_000}, "c2": {"days": 365}}
    reply = [{"type": "tool_use", "id": key, "name": "save", "input": value} for key, value in inputs.items()]
    turn = talk.begin_turn("Go.")
    assert (turn.finish(reply).unfinished, turn.calls) == ("cut", [])

    path = f"{url}/conversations/chat/turns/{turn.question.id}/answer"
    httpx.post(path, json={"user": tenant, "answer": reply, "given": []}, trust_env=False).raise_for_status()
    assert talk.regenerate(turn.question.id).calls == []

    (step,) = talk.add_many([{"role": "assistant", "content": reply}])
    assert [call.arguments for call in step.calls] == ["{}", '{"days": 365}']


def test_a_published_call_that_has_lost_its_arguments_is_not_resumed(url, talk, tenant):
    call = {"type": "tool_use", "id": "c1", "name": "save", "input": {"text": "a line " * 150_000}}
    publish(url, tenant, [QUESTION, {"role": "assistant", "content": [call]}])

    question, step = talk.messages()
    assert [call.name for call in step.calls] == ["save"]
    assert talk.regenerate(question.id).calls == []


@pytest.mark.parametrize("call_id", ["c1", " ", "c" * 200_000], ids=["short", "blank", "long"])
def test_a_large_result_leaves_room_for_a_call_id_of_any_length(talk, call_id):
    turn = talk.begin_turn("Go.")
    turn.finish(call_tool(call_id))
    assert has_both_ends_and_a_mark(turn.add_result(turn.calls[0], LARGE).text)


def test_results_that_are_stored_together_share_the_size_limit(talk):
    *large, small = talk.add_results(talk.begin_turn("Go."), {**dict.fromkeys("abcde", LARGE), "f": "Done."})
    assert all(has_both_ends_and_a_mark(message.text) for message in large)
    assert small.text == "Done."


def test_add_many_and_sync_store_oversized_and_structured_tool_results(talk):
    large, value = talk.add_many([{"role": "tool", "content": content} for content in (LARGE, {"sum": 7})])
    assert has_both_ends_and_a_mark(large.text)
    assert value.text == '{"sum": 7}'

    result = {"type": "tool_result", "tool_use_id": "c1", "content": LARGE}
    (state,) = talk.sync([{"role": "user", "content": [result], "ref": "r1", "is_new": True}], store=True)
    (stored,) = [message for message in talk.messages() if message.id == state.id]
    assert has_both_ends_and_a_mark(stored.text)
    assert stored.metadata["tool_call_id"] == "c1"


def test_a_tool_result_sent_over_http_has_invalid_unicode_and_images_replaced(url, talk, tenant):
    turn = talk.begin_turn("Go.")
    turn.finish(call_tool("c1"))
    body = json.dumps({"user": tenant, "results": {"c1": {"page\ud83d": "cut \ud83d", "shot": PNG}}})
    path = f"{url}/conversations/chat/turns/{turn.question.id}/results"
    httpx.post(path, content=body, headers={"content-type": "application/json"}, trust_env=False).raise_for_status()
    assert json.loads(talk.messages()[-1].text) == {"page\ufffd": "cut \ufffd", "shot": "[image]"}


def test_a_published_turn_is_stored_whatever_its_tool_result_contains(url, talk, tenant):
    result = {"role": "tool", "tool_call_id": "c1", "content": LARGE.replace("first", "first\ud83d")}
    publish(url, tenant, [QUESTION, call_tool("c1"), result, {"role": "assistant", "content": "Done."}])
    _, _, stored, answer = talk.messages()
    assert has_both_ends_and_a_mark(stored.text)
    assert answer.text == "Done."


def test_a_publisher_truncates_results_that_together_exceed_the_command_size_limit(url, talk, tenant):
    results = [{"type": "function_call_output", "call_id": f"c{number}", "output": LARGE} for number in range(5)]
    with Publisher(url) as publisher:
        data = {"user": tenant, "conversation": "chat", "messages": [QUESTION, *results]}
        publisher.outcome(publisher.publish("conversations.add.v1", data))
    assert [has_both_ends_and_a_mark(message.text) for message in talk.messages()] == [False, *[True] * 5]


def test_a_vercel_sdk_approval_is_not_treated_as_a_result(url, talk, tenant):
    link = {"toolCallId": "c1", "toolName": "refund"}
    request = {"type": "tool-approval-request", "approvalId": "a1", "toolCallId": "c1"}
    messages = [
        {"role": "assistant", "content": [{"type": "tool-call", **link, "input": {"order": 7}}, request]},
        {"role": "tool", "content": [{"type": "tool-approval-response", "approvalId": "a1", "approved": True}]},
        {"role": "tool", "content": [{"type": "tool-result", **link, "output": "voucher QX41"}]},
    ]
    publish(url, tenant, [QUESTION, *messages])
    assert 'refund({"order": 7}) returned: voucher QX41' in str(talk.begin_turn("Thanks.").messages)


def test_an_openai_approval_answers_only_its_own_request(url, talk, tenant):
    messages = [
        {"type": "function_call", "call_id": "c1", "name": "track", "arguments": "{}"},
        {"type": "mcp_approval_request", "id": "a1", "name": "refund", "arguments": "{}", "server_label": "shop"},
        {"type": "mcp_approval_response", "approval_request_id": "a1", "approve": False},
    ]
    publish(url, tenant, [QUESTION, *messages])
    turn = talk.regenerate(talk.messages()[0].id)
    assert [call.id for call in turn.calls] == ["c1"]
    assert 'refund({}) returned: {"approve": false}' in turn.messages[-1]["content"]


def test_only_media_is_stripped_from_tool_results():
    kept = {"file": "a.py", "type": "file", "mimeType": "application/pdf", "page": {"cursor": "Qk" * 900}}
    assert json.loads(format_result(kept)) == kept
    assert format_result(f"See data:image/png;base64,{PNG}, {PNG} and {PDF}.") == "See [image], [image] and [file]."


def test_invalid_unicode_in_a_user_name_is_rejected_rather_than_repaired():
    with pytest.raises(ValueError, match="Unicode"):
        canonical_json.loads(rb'{"user": "a\ud83d", "messages": []}', repair_under=RESULT_FIELDS)


def test_a_tool_approval_message_does_not_complete_the_call(talk):
    approval = {"role": "tool", "content": [{"type": "tool-approval-response", "approvalId": "a1", "approved": True}]}
    question, *_ = talk.add_many([QUESTION, call_tool("c1"), approval])
    assert [call.id for call in talk.regenerate(question.id).calls] == ["c1"]
