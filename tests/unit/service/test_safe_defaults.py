"""Access rules that the table of rights in SECURITY.md doesn't cover."""

import uuid
from functools import partial

import pytest

from mnemolog.service.context import Principal
from mnemolog.service.errors import ServiceError
from mnemolog.settings.settings import without_passwords
from tests.support.chat_model import serve_chat_model
from tests.support.over_http import expect, open_app
from tests.support.sample_requests import TOOL_CALL
from tests.support.waiting import until

pytestmark = pytest.mark.unit
SEAT = {"user": "ann", "text": "Wants an aisle seat.", "key": "seat"}


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with serve_chat_model() as model, open_app(tmp_path_factory.mktemp("defaults"), chat_url=model.url) as opened:
        yield opened


@pytest.fixture
def connect(app):
    return partial(app.connect, uuid.uuid4().hex)


def list_texts(send, path="/memories?user=ann"):
    return [item["text"] for item in expect(send("GET", path))["items"]]


def test_an_appender_cannot_replace_a_memory_by_its_key_but_can_retry(connect):
    appender = connect(None, "appender")
    for _ in range(2):
        expect(appender("POST", "/memories", SEAT, **{"idempotency-key": "1"}))

    window = SEAT | {"text": "Wants a window."}
    assert appender("POST", "/memories", window).status_code == 409
    assert appender("POST", "/memories", window | {"expected": 1}).status_code == 403
    assert [
        problem["status"] for problem in expect(appender("POST", "/memories/batch", {"memories": [window]}))["problems"]
    ] == [409]
    assert list_texts(appender) == [SEAT["text"]]


def test_an_appender_cannot_edit_a_question(connect):
    appender, path = connect("ann", "appender"), "/conversations/chat/turns"
    question = expect(appender("POST", path, {"question": "Where is it?"}))["question"]["id"]
    assert appender("POST", path, {"question": "Never mind.", "edits": question}).status_code == 403
    assert list_texts(appender, "/conversations/chat/messages") == ["Where is it?"]


def test_an_agents_token_can_retry_a_deletion(connect):
    judge = connect(None, "program", agent="judge")
    memory = expect(judge("POST", "/memories", SEAT | {"agent": "judge"}))["id"]
    assert [judge("DELETE", f"/memories/{memory}", **{"idempotency-key": "1"}).status_code for _ in range(2)] == [
        204
    ] * 2


@pytest.mark.parametrize("agents", [("judge", "clerk"), ("clerk", "judge"), ("judge", "clerk", "judge")])
def test_an_agents_token_stores_nothing_of_a_batch_that_includes_another_agent(connect, agents):
    judge = connect(None, "program", agent="judge")
    events = [{"type": "said", "agent": agent} for agent in agents]
    assert judge("POST", "/events/batch", {"user": "ann", "session": "case", "events": events}).status_code == 403
    assert expect(judge("GET", "/events"))["items"] == []


def test_an_agents_token_erases_nothing_of_a_plan_that_includes_another_agent(connect):
    program, judge = connect(), connect(None, "program", agent="judge")
    message = {"user": "ann", "agent": "judge", "messages": [{"role": "user", "text": "Aisle, please."}]}
    (own,) = expect(judge("POST", "/conversations/chat/messages", message))["items"]
    foreign = expect(program("POST", "/memories", SEAT))

    assert judge("POST", "/forget", {"user": "ann", "ids": [own["id"], foreign["id"]]}).status_code == 403
    assert judge("GET", f"/messages/{own['id']}").status_code == 200


def test_mcp_and_the_chat_proxy_write_as_the_tokens_agent(connect):
    judge = connect("ann", agent="judge")
    expect(judge("POST", "/mcp", TOOL_CALL | {"params": {"name": "add_memory", "arguments": {"text": "Likes tea."}}}))
    chat = {"model": "small", "messages": [{"role": "user", "content": "Hello"}]}
    expect(judge("POST", "/openai/v1/chat/completions", chat, **{"mnemolog-conversation": "chat"}))

    assert list_texts(judge, "/memories?agent=judge") == ["Likes tea."]
    assert len(list_texts(judge, "/conversations/chat/messages?agent=judge")) == 2


def test_an_export_names_no_other_user_and_no_reason_for_a_hold(connect):
    program = connect()
    for user in ("jo", "mary.jo.smith"):
        expect(program("POST", "/memories", {"user": user, "text": "Likes tea."}))
    expect(program("PUT", "/people/jo/hold", {"reason": "suspected of fraud"}))

    export, missing = (program("GET", f"/people/{user}/export") for user in ("jo", "smith"))
    assert (export.json()["hold"].keys(), missing.status_code) == ({"created"}, 404)
    assert "mary" not in export.text + missing.text


def test_a_read_that_finds_nothing_does_not_record_the_users_name(connect):
    program = connect()
    assert list_texts(program, "/memories?user=eve") == []

    def has_listing(usage):
        return any(record["action"] == "list" for record in usage.json()["records"])

    assert "eve" not in until(lambda: program("GET", "/audit/usage"), accept=has_listing).text


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://llm.example/v1?api-key=secret&v=2", "https://llm.example/v1?api-key=***&v=***"),
        ("https://a.example?token=sec,ret,https://b.example", "https://a.example?token=***,https://b.example"),
        ("https://secret@a.example,https://ann:secret@b.example", "https://***@a.example,https://ann:***@b.example"),
    ],
)
def test_anything_in_a_url_that_may_be_secret_is_masked(url, shown):
    assert without_passwords(url) == shown


def test_an_agents_token_erases_its_own_memory_by_a_plan(connect):
    judge = connect(None, "program", agent="judge")
    memory = expect(judge("POST", "/memories", SEAT | {"agent": "judge"}))["id"]
    expect(judge("POST", "/forget", {"user": "ann", "ids": [memory]}))
    assert list_texts(judge, "/memories?user=ann&agent=judge") == []


def test_a_plan_to_erase_an_unknown_conversation_is_refused(connect):
    answer = connect(None, "program")("POST", "/forget/preview", {"user": "ann", "conversation": "absent"})
    assert (answer.status_code, "no conversation with this name" in answer.text) == (404, True)


@pytest.mark.parametrize(
    ("agent", "refusal"),
    [(None, "data that agents share; use one without --agent"), ("clerk", "of 'clerk'; pass agent='judge'")],
)
def test_an_agents_token_is_told_what_to_do_instead(agent, refusal):
    with pytest.raises(ServiceError, match=refusal):
        Principal("acme", "token/1", agent="judge").require_agent(agent)


@pytest.mark.parametrize(("emitter", "is_allowed"), [("judge", True), ("clerk", False)])
def test_an_agents_token_appends_only_its_own_events_to_an_sdks_session(connect, emitter, is_allowed):
    judge = connect(None, "program", agent="judge")
    space = expect(judge("POST", "/api/v2/memory/new/", {}))["memorySpaceId"]
    session = expect(judge("POST", f"/api/v2/memory/{space}/sessions/", {"participants": ["0" * 24]}))["id"]
    event = {"body": {"content": "Hello"}, "emitter": {"type": "agent", "id": emitter}, "type": "message"}
    answer = judge("POST", f"/api/v2/memory/{space}/sessions/{session}/events/", event)
    assert answer.status_code == (201 if is_allowed else 403), answer.text


@pytest.mark.parametrize(("agent", "status"), [("judge", 200), ("clerk", 404)])
def test_a_plan_for_one_agent_finds_only_that_agents_event(connect, agent, status):
    program = connect()
    event = expect(program("POST", "/events", {"user": "ann", "session": "case", "type": "said", "agent": "judge"}))
    selection = {"user": "ann", "agent": agent, "about": f"{event['session_id']}/{event['sequence']}"}
    assert program("POST", "/forget/preview", selection).status_code == status
