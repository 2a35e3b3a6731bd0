"""What publishers and appenders can do to existing data."""

import uuid
from contextlib import suppress
from functools import partial
from unittest.mock import Mock

import pytest

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.service.context import Principal
from mnemolog.service.errors import ServiceError
from mnemolog.service.write_limits import limit_to_adding
from tests.support.over_http import expect, open_app

pytestmark = pytest.mark.unit
SEAT = {"user": "ann", "text": "Wants an aisle seat.", "key": "seat"}


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("limits")) as opened:
        yield opened


@pytest.fixture
def connect(app):
    return partial(app.connect, uuid.uuid4().hex)


def list_texts(send, path="/memories?user=ann"):
    return [item["text"] for item in expect(send("GET", path))["items"]]


def publish(send, kind, identifier, **data):
    event = {"specversion": "1.0", "source": "shop", "id": identifier, "type": kind, "data": data}
    headers = {"content-type": "application/cloudevents+json", "prefer": "wait=10"}
    return expect(send("POST", "/commands", event, **headers))["outcome"]


@pytest.mark.parametrize("roles", [["publisher"], ["publisher", "appender"]])
def test_a_publisher_replaces_a_memory_unless_it_is_an_appender_and_never_sees_the_old_text(connect, roles):
    program, publisher = connect(None, "program"), connect(None, *roles)
    expect(program("POST", "/memories", SEAT))

    outcome = publish(publisher, "memories.add.v1", "1", **SEAT | {"text": "Wants a window."})
    assert "aisle" not in str(outcome)
    assert list_texts(program) == [SEAT["text"] if "appender" in roles else "Wants a window."]
    assert publisher("GET", "/memories?user=ann").status_code == 403


def test_an_appender_cannot_change_a_title_but_can_repeat_it_and_retry(connect):
    program, appender = connect(None, "program"), connect(None, "appender")

    def say(send, title, key):
        body = {"user": "ann", "messages": [{"role": "user", "text": key, "title": title}]}
        return send("POST", "/conversations/chat/messages", body, **{"idempotency-key": key})

    expect(say(appender, "Allergies", "first"))
    expect(say(appender, "Allergies", "second"))
    expect(say(program, "Diet", "third"))
    expect(say(appender, "Allergies", "second"))
    assert say(appender, "Allergies", "fourth").status_code == 403

    turn = {"user": "ann", "conversation": "chat", "messages": [{"role": "user", "text": "fifth", "title": "Other"}]}
    outcome = publish(appender, "conversations.add.v1", "5", **turn)
    assert (outcome["status"], "Diet" in str(outcome)) == ("rejected", False)
    assert list_texts(program, "/conversations/chat/messages?user=ann") == ["first", "second", "third"]
    assert [chat["title"] for chat in expect(program("GET", "/conversations?user=ann"))["items"]] == ["Diet"]


def test_an_appender_can_send_only_the_commands_with_which_an_agent_adds_data():
    """Imports and learning also add data, but they can change what is already stored."""
    appender = Principal("acme", "token/1", rights=frozenset({"program"}), limit="appender")
    allowed = set()
    for command in COMMANDS.values():
        with suppress(ServiceError):
            limit_to_adding(appender, command.model_construct(target=Mock(expected=None)))
            allowed.add(command.__name__)
    assert allowed == {
        *("AddMemory", "PutMemory", "AddMessage", "AddMessages"),
        *("AddEvent", "AppendEvents", "CreateSession", "CreateSpace"),
    }
