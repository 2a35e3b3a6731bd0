"""The SDK's compaction shortens the prompt and erases nothing. These tests also fail if its private hooks change."""

import asyncio
import json
from dataclasses import fields
from itertools import count
from types import SimpleNamespace

import pytest

pytest.importorskip("agents", reason="pip install '.[openai-agents]'")

from agents import Agent, ModelResponse, OpenAIResponsesCompactionSession, RunConfig, Runner, Usage
from agents.extensions.memory import EncryptedSession
from agents.memory.session import _CompactionSnapshot
from agents.models.interface import Model
from agents.testing import assistant_message

from mnemolog import Memory
from mnemolog.integrations.openai_agents import MnemologSession
from mnemolog.integrations.openai_agents.compaction import Snapshot

pytestmark = pytest.mark.unit
PLAIN = RunConfig(tracing_disabled=True)


class Chat(Model):
    """A compacting session, and a stand-in for OpenAI, whose compaction returns the questions and an opaque item."""

    def __init__(self, memory, user):
        self.own = memory.for_user(user)
        self.talk = self.own.conversation("help")
        self.inner = MnemologSession("help", user=user, memory=memory)
        self.session = OpenAIResponsesCompactionSession(
            "help",
            self.inner,
            client=SimpleNamespace(responses=self),
            should_trigger_compaction=lambda state: len(state["compaction_candidate_items"]) >= 3,
        )
        self.numbers, self.prompt, self.compacted, self.meanwhile = count(), [], [], lambda: None

    async def get_response(self, **request):
        self.prompt, ticket = request["input"], f"TK-{next(self.numbers)}"
        return ModelResponse([assistant_message(ticket, item_id=ticket)], Usage(), response_id=ticket)

    def stream_response(self, *_others, **_options):
        raise NotImplementedError

    async def compact(self, **request):
        self.compacted = request.get("input", self.prompt)
        self.meanwhile()
        asked = [
            [{"type": "input_text", "text": item["content"]}] for item in self.compacted if item.get("role") == "user"
        ]
        questions = [{"type": "message", "role": "user", "content": content} for content in asked]
        return SimpleNamespace(output=[*questions, {"type": "compaction", "encrypted_content": "opaque"}])

    def ask(self, *questions):
        """Return the last prompt."""
        for question in questions:
            options = {"session": self.session, "run_config": self.inner.recall(PLAIN, include=["memories"])}
            asyncio.run(Runner.run(Agent(name="Support", model=self), question, **options))
        return json.dumps(self.prompt)

    def compact_now(self):
        asyncio.run(self.session.run_compaction({"force": True}))

    def read(self, limit=None):
        return json.dumps(asyncio.run(self.inner.get_items(limit)))


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture
def chat(memory, tenant):
    return Chat(memory, tenant)


@pytest.mark.parametrize("has_context", [False, True])
def test_compaction_shortens_the_prompt_and_keeps_each_message_once(chat, has_context):
    if has_context:
        chat.own.add("Allergic to walnuts.", pinned=True)
    prompt = chat.ask(*(f"Lamp {number}?" for number in range(8)))
    assert (prompt.count("opaque"), prompt.count("Lamp"), "TK-5" in prompt, "TK-6" in prompt) == (1, 8, False, True)
    assert "walnuts" not in str(chat.compacted)

    said = [message.text for message in chat.talk.messages() if message.text != "[compaction]"]
    assert said == [text for number in range(8) for text in (f"Lamp {number}?", f"TK-{number}")]
    assert sum("Lamp 0" in str(message) for message in chat.talk.messages()) == 1
    assert "[compaction]" not in chat.own.context("compaction", threshold=0).text
    assert json.loads(chat.read(6)) == json.loads(chat.read())[-6:]


def test_the_snapshot_has_every_field_of_the_sdks_private_class():
    assert {field.name for field in fields(_CompactionSnapshot)} <= set(Snapshot._fields)


def test_an_undo_invalidates_the_summary(chat):
    chat.ask("Lamp?", "Desk?", "Chair?")
    chat.own.undo(conversation="help", since=chat.talk.messages()[2].created).apply()
    assert [word in chat.read() for word in ("opaque", "Desk", "TK-0")] == [False, False, True]
    assert "opaque" in chat.ask("Sofa?", "Bed?", "Rug?")
    assert "Desk" not in str(chat.compacted)


@pytest.mark.parametrize("when", ["before", "during", "after"])
@pytest.mark.parametrize("secret", ["hunter2", "walnuts"])
def test_a_summary_is_removed_when_a_message_or_its_context_is_erased(chat, secret, when):
    def erase(now):
        if when == now:
            chat.own.plan_erasure(containing=secret).apply()

    chat.own.add("Allergic to walnuts.", pinned=True)
    chat.ask("My password is hunter2.", "Desk?")
    erase("before")
    chat.meanwhile = lambda: erase("during")
    chat.compact_now()
    assert secret in str(chat.compacted)
    assert "walnuts" not in str(chat.talk.messages())
    assert ("opaque" in chat.read()) == (when == "after")

    erase("after")
    left = str(chat.talk.messages()) + chat.read()  # Check before reading, which may never happen.
    assert [word in left for word in ("opaque", secret, "TK-1")] == [False, False, True]


def test_deleting_a_message_removes_only_the_summaries_after_it(chat):
    chat.ask("Lamp?", "Desk?", "Chair?", "Sofa?")
    for place, stays in [(-1, True), (0, False)]:
        chat.talk.delete_message(chat.talk.messages()[place].id)
        assert ("opaque" in str(chat.talk.messages())) == stays


def test_a_message_added_during_compaction_follows_the_summary(chat):
    chat.ask("Lamp?")
    chat.meanwhile = lambda: chat.talk.add("user", "Hello?")
    chat.compact_now()
    assert [item.get("content") for item in json.loads(chat.read())] == ["Lamp?", None, "Hello?"]


def test_pop_item_removes_the_last_answer_and_not_the_summary(chat):
    chat.ask("Lamp?", "Desk?", "Chair?")
    assert asyncio.run(chat.session.pop_item())["id"] == "TK-2"
    assert len(json.loads(chat.read())) == 5


@pytest.mark.parametrize("is_outside", [False, True])
def test_an_encrypted_session_is_compacted_without_data_loss(chat, is_outside):
    if is_outside:
        chat.session = EncryptedSession("help", chat.session, "made-up")
    else:
        chat.session.underlying_session = EncryptedSession("help", chat.inner, "made-up")
    assert "opaque" in chat.ask("Lamp?", "Desk?", "Chair?", "Sofa?")
    assert len(chat.talk.messages()) == 9
