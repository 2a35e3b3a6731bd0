"""A call that has run or was denied is never offered again, and the model sees its outcome, in each API format."""

import httpx
import pytest
from langchain_core.messages import AIMessage, ToolMessage

from mnemolog import Memory, Publisher
from mnemolog.service.conversations import use_cases
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit
QUESTION, ANSWER = {"role": "user", "content": "Refund order 7."}, {"role": "assistant", "content": "That is all."}
INPUT, JSON, TEXT = {"order": 7}, '{"order": 7}', "RF-19"
RETURNED, FAILED, DENIED = "returned:", "failed:", "was denied, and has not run:"


def say(role, *parts):
    return {"role": role, "content": [*parts]}


def vercel(kind, **fields):
    return {"type": kind, "toolCallId": "c1", "toolName": "refund", **fields}


def show(state, **fields):
    return {"type": "tool-refund", "toolCallId": "c1", "state": state, "input": INPUT, **fields}


def send_output(kind, field="value"):
    return say("tool", vercel("tool-result", output={"type": kind, field: TEXT}))


CHAT = {"role": "assistant", "tool_calls": [{"id": "c1", "function": {"name": "refund", "arguments": JSON}}]}
USE = {"type": "tool_use", "id": "c1", "name": "refund", "input": INPUT}
RESULT = {"type": "tool_result", "tool_use_id": "c1", "content": TEXT}
BEDROCK = say("assistant", {"toolUse": {"toolUseId": "c1", "name": "refund", "input": INPUT}})
BEDROCKS_RESULT = {"toolUseId": "c1", "content": [{"text": TEXT}]}
LANGCHAIN = AIMessage("", tool_calls=[{"id": "c1", "name": "refund", "args": INPUT}])
CALL, START = vercel("tool-call", input=INPUT), {"type": "start-step"}
SHOWN_CALL = vercel("tool-input-available", input=INPUT)
DENIAL = {"id": "a1", "approved": False, "reason": TEXT}
WORDS = [{"type": "step-start"}, {"type": "text", "text": "That is all."}]

MESSAGES = {
    "chat": ([CHAT, {"role": "tool", "tool_call_id": "c1", "content": TEXT}], RETURNED),
    "anthropic": ([say("assistant", USE), say("user", {**RESULT, "is_error": False})], RETURNED),
    "anthropic error": ([say("assistant", USE), say("user", {**RESULT, "is_error": True})], FAILED),
    "bedrock": ([BEDROCK, say("user", {"toolResult": {**BEDROCKS_RESULT, "status": "success"}})], RETURNED),
    "bedrock error": ([BEDROCK, say("user", {"toolResult": {**BEDROCKS_RESULT, "status": "error"}})], FAILED),
    "langchain": ([LANGCHAIN, ToolMessage(TEXT, tool_call_id="c1")], RETURNED),
    "langchain error": ([LANGCHAIN, ToolMessage(TEXT, tool_call_id="c1", status="error")], FAILED),
    "vercel": ([say("assistant", CALL), send_output("text")], RETURNED),
    "vercel error": ([say("assistant", CALL), send_output("error-text")], FAILED),
    "vercel denied": ([say("assistant", CALL), send_output("execution-denied", "reason")], DENIED),
    "vercel decision": (
        [
            say("assistant", CALL, {"type": "tool-approval-request", "approvalId": "a1", "toolCallId": "c1"}),
            say("tool", {"type": "tool-approval-response", "approvalId": "a1", "approved": False, "reason": TEXT}),
        ],
        DENIED,
    ),
}
"""Histories in which a tool call and its result are in separate messages."""
ITEMS = {
    "responses": [
        {"type": "function_call", "call_id": "c1", "name": "refund", "arguments": JSON},
        {"type": "function_call_output", "call_id": "c1", "output": TEXT},
    ],
    "gemini": [
        {"role": "model", "parts": [{"functionCall": {"name": "refund", "args": INPUT}}]},
        {"role": "user", "parts": [{"functionResponse": {"name": "refund", "response": {"output": TEXT}}}]},
    ],
}
"""Result formats without `role` or `content`, which are valid only in published turns."""
REPLIES = {
    "content": ([CALL, vercel("tool-result", input=INPUT, output=TEXT)], RETURNED),
    "content error": ([CALL, vercel("tool-error", input=INPUT, error=TEXT)], FAILED),
    "stream": ([START, CALL, vercel("tool-result", output=TEXT), {"type": "finish"}], RETURNED),
    "stream, then words": (
        [START, CALL, vercel("tool-result", output=TEXT), START, {"type": "text-delta", "text": "That is all."}],
        RETURNED,
    ),
    "stream, then a break": ([START, CALL, vercel("tool-result", output=TEXT), START, {"type": "abort"}], RETURNED),
    "ui stream": ([START, SHOWN_CALL, vercel("tool-output-available", output=TEXT)], RETURNED),
    "ui stream error": ([START, SHOWN_CALL, vercel("tool-output-error", errorText=TEXT)], FAILED),
    "ui": ([show("output-available", output=TEXT)], RETURNED),
    "ui, then words": ([show("output-available", output=TEXT), *WORDS], RETURNED),
    "ui error": ([show("output-error", errorText=TEXT)], FAILED),
    "ui denied": ([show("output-denied", approval=DENIAL)], DENIED),
    "ui decision": ([show("approval-responded", approval=DENIAL)], DENIED),
    "ui dynamic": ([vercel("dynamic-tool", state="output-available", input=INPUT, output=TEXT)], RETURNED),
}
"""Vercel AI SDK replies that contain both a tool call and its result."""
HISTORIES = MESSAGES | {name: ([say("assistant", *parts)], verb) for name, (parts, verb) in REPLIES.items()}


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with serve_folder(tmp_path_factory.mktemp("outcomes") / "data") as served:
        yield served


@pytest.fixture(scope="module")
def memory(url):
    with Memory(url) as opened:
        yield opened


@pytest.fixture(scope="module")
def publisher(url):
    with Publisher(url) as opened:
        yield opened


@pytest.fixture(scope="module")
def http(url):
    with httpx.Client(base_url=url, trust_env=False, timeout=60, headers={"connection": "close"}) as client:
        yield client


@pytest.fixture
def talk(memory, tenant):
    return memory.conversation("chat", user=tenant)


@pytest.fixture
def ways(talk, publisher, tenant):
    def publish(messages):
        data = {"user": tenant, "conversation": "chat", "messages": messages}
        publisher.outcome(publisher.publish("conversations.add.v1", data))

    def sync(messages):
        talk.sync([{**dict(message), "ref": str(ref)} for ref, message in enumerate(messages)], store=True)

    return {"add_many": talk.add_many, "publish": publish, "sync": sync}


def list_lines(turn):
    prompt = "\n".join(message["content"] for message in turn.messages)
    return [line for line in prompt.splitlines() if line.startswith(("refund(", "a tool"))]


def check_outcome(talk, verb):
    """Assert that regenerating offers no calls, and that this prompt and the next each contain the call once."""
    again = talk.regenerate(talk.messages()[0].id)
    assert again.calls == []
    again.finish("As I said.")

    for turn in (again, talk.begin_turn("Thanks.")):
        (line,) = list_lines(turn)
        assert line.startswith(f"refund({JSON}) {verb}")
        assert TEXT in line


@pytest.mark.parametrize("way", ["add_many", "publish", "sync"])
@pytest.mark.parametrize("form", HISTORIES)
def test_a_tool_result_in_the_history_completes_its_call(talk, ways, way, form):
    messages, verb = HISTORIES[form]
    ways[way]([QUESTION, *messages])
    check_outcome(talk, verb)


@pytest.mark.parametrize("form", ITEMS)
def test_a_published_result_item_completes_its_call(talk, ways, form):
    ways["publish"]([QUESTION, *ITEMS[form]])
    check_outcome(talk, RETURNED)


@pytest.mark.parametrize("way", ["finish", "http"])
@pytest.mark.parametrize("form", REPLIES)
def test_a_tool_result_in_the_same_reply_completes_its_call(talk, http, tenant, way, form):
    parts, verb = REPLIES[form]
    turn = talk.begin_turn(QUESTION["content"])
    if way == "finish":
        assert turn.finish(parts).calls == turn.calls == []
        assert talk.messages()[-1].text or TEXT in str(turn.messages)
    else:
        body = {"user": tenant, "answer": parts, "given": []}
        assert http.post(f"/conversations/chat/turns/{turn.question.id}/answer", json=body).json()["calls"] == []
    check_outcome(talk, verb)


@pytest.mark.parametrize(
    ("arguments", "output"), [(INPUT, TEXT), (INPUT, "row " * 300_000), ({"gene": "ACGT" * 70}, None)], ids="abc"
)
def test_only_the_call_without_a_result_is_offered(talk, arguments, output):
    approved = show("approval-responded", toolCallId="c2", approval={"id": "a2", "approved": True})
    turn = talk.begin_turn("Refund both.")
    turn.finish([show("output-available", input=arguments, output=output), approved])
    assert [call.id for call in turn.calls] == ["c2"]
    assert talk.regenerate(turn.question.id).calls == turn.calls


@pytest.mark.parametrize("way", ["add_many", "publish", "sync"])
def test_a_call_whose_input_was_still_arriving_is_not_offered(talk, ways, way):
    ways[way]([QUESTION, say("assistant", show("input-streaming"))])
    assert talk.regenerate(talk.messages()[0].id).calls == []


@pytest.mark.parametrize("words", [[], [{"type": "text", "text": "And be quick."}]], ids=["alone", "beside words"])
def test_multiple_results_in_one_message_are_matched_to_their_calls(talk, words):
    failure = {**RESULT, "tool_use_id": "c2", "content": "Paid before.", "is_error": True}
    added = talk.add_many([QUESTION, say("assistant", USE, {**USE, "id": "c2"}), say("user", failure, RESULT, *words)])

    for turn in (talk.regenerate(added[0].id), talk.begin_turn("Thanks.")):
        assert turn.calls == []
        assert list_lines(turn) == [f"refund({JSON}) returned: RF-19", f"refund({JSON}) failed: Paid before."]


def test_results_that_an_earlier_release_stored_as_user_messages_are_not_questions(talk, monkeypatch):
    monkeypatch.setattr(use_cases, "convert_results", dict)
    question, _, result, answer = talk.add_many([QUESTION, *MESSAGES["anthropic"][0], ANSWER])

    assert (result.role, talk.regenerate(answer.id).question) == ("user", question)
    check_outcome(talk, RETURNED)
