"""How renaming over HTTP interacts with holds and erasures. Other cases are in tests/support/view_stories.py."""

import uuid

import pytest

from mnemolog.domain.aggregates.message import DeleteConversation
from mnemolog.domain.copies import person_copy
from mnemolog.service.conversations.use_cases import Conversations
from tests.support.over_http import expect, open_app

pytestmark = pytest.mark.unit
TITLE = {"user": "ann", "title": "Zebrafinch"}


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("renaming")) as opened:
        yield opened


@pytest.fixture
def send(app):
    send = app.connect(uuid.uuid4().hex)
    expect(send("POST", "/conversations/chat/messages", {"user": "ann", "messages": [{"role": "user", "text": "Hi"}]}))
    return send


def test_under_a_hold_a_conversation_is_renamed_and_every_title_is_kept(send):
    expect(send("PUT", "/people/ann/hold", {}))
    for title in ("Zebrafinch", "Zebrafinch", "Birds"):
        response = send("PATCH", "/conversations/chat", TITLE | {"title": title}, **{"idempotency-key": title})
        assert response.status_code == 204
    assert expect(send("GET", "/conversations?user=ann"))["items"][0]["title"] == "Birds"
    text = person_copy.page(expect(send("GET", "/people/ann/export")))
    assert [text.count(f"renamed to “{title}”") for title in ("Zebrafinch", "Birds")] == [1, 1]


def test_a_rename_that_races_with_an_erasure_does_not_recreate_the_conversation(send, monkeypatch):
    add_rows = Conversations.add_rows

    async def erase_first(self, ctx, command):
        await self.ports.bus.send_many(ctx, [DeleteConversation(target=command.target)], parts=[1])
        return await add_rows(self, ctx, command)

    monkeypatch.setattr(Conversations, "add_rows", erase_first)
    assert send("PATCH", "/conversations/chat", TITLE).status_code == 404
    assert expect(send("GET", "/conversations?user=ann"))["items"] == []
