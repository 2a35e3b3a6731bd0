"""Tests for app.py, with a real mnemolog and a mock model. Run `python -m pytest test_app.py` in this directory.

To test against a server, set TEST_SERVER and MNEMOLOG_TOKEN. Each test uses a new user, so they can share a store.
"""
# ruff: noqa: ANN001, ANN201, ANN202, D103, PLR2004, S101 -- the same exceptions as in tests/

import json
import os
import uuid

import httpx
import pytest
from app import app
from fastapi.testclient import TestClient
from openai import AsyncOpenAI


@pytest.fixture
def prompts():
    return []


@pytest.fixture
def client(monkeypatch, prompts):
    def answer(request):
        """Fake the model: record its prompt, and stream a numbered answer."""
        prompts.append(json.loads(request.content)["messages"])
        pieces = ["Answer", " ", str(len(prompts))]
        chunks = [{"choices": [{"delta": {"content": piece}}]} for piece in pieces]
        chunks[-1]["choices"][0]["finish_reason"] = "stop"
        events = [f"data: {json.dumps(chunk)}\n\n" for chunk in chunks]
        return httpx.Response(200, text="".join(events))

    monkeypatch.setenv("MNEMOLOG_URL", os.environ.get("TEST_SERVER", ":memory:"))
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("OPENAI_API_KEY", "unused")
    monkeypatch.setenv("MODEL", "scripted")
    with TestClient(app, headers={"X-User": str(uuid.uuid4())}) as client:
        scripted = httpx.AsyncClient(transport=httpx.MockTransport(answer))
        app.state.model = AsyncOpenAI(http_client=scripted)
        yield client


def ask(client, chat, question, headers=None):
    return client.post(f"/chats/{chat}", json={"question": question}, headers=headers)


def read_chat(client, chat):
    messages = client.get(f"/chats/{chat}").json()["messages"]
    return [message["text"] for message in reversed(messages)]


def test_a_later_chat_recalls_an_earlier_one_of_the_same_person(client, prompts):
    ask(client, "monday", "My daughter is called Mia.")
    ask(client, "friday", "What is my daughter called?")
    ask(client, "friday", "What is my daughter called?", {"X-User": "stranger"})
    _, own_prompt, strangers_prompt = prompts
    assert "Mia" in own_prompt[-1]["content"]
    assert "Mia" not in strangers_prompt[-1]["content"]


def test_a_retry_gets_the_stored_answer(client, prompts):
    replies = [ask(client, "chat", "Hello", {"Idempotency-Key": "1"}) for _ in range(2)]
    assert [reply.text for reply in replies] == ["Answer 1", "Answer 1"]
    assert len(prompts) == 1
    assert read_chat(client, "chat") == ["Hello", "Answer 1"]


def test_a_regenerated_answer_replaces_the_old_one(client):
    question_id = ask(client, "chat", "Hello").headers["Question-Id"]
    path = f"/chats/chat/messages/{question_id}/regenerate"
    assert client.post(path, headers={"X-User": "stranger"}).status_code == 404
    assert client.post(path).text == "Answer 2"
    assert read_chat(client, "chat") == ["Hello", "Answer 2"]


def test_a_deleted_account_has_no_chats(client):
    ask(client, "chat", "Hello")
    client.patch("/chats/chat", json={"title": "Greetings"})
    assert client.get("/chats").json()["chats"][0]["title"] == "Greetings"
    assert client.delete("/me").status_code == 204
    assert client.get("/chats").json()["chats"] == []
