"""Embeddings and chat reach their endpoints by the same rules, and survive any behaviour of those endpoints."""

import asyncio
import json
import random
import ssl
import threading
from collections import Counter
from contextlib import suppress
from functools import partial

import pytest

from mnemolog.client import Memory, Unavailable
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.providers import embedding_endpoint as embeddings
from mnemolog.providers import model_endpoint
from mnemolog.providers.model_endpoint import ModelEndpoint, NoReply
from mnemolog.server import index_thread
from tests.support import models
from tests.support.certificates import Authority
from tests.support.waiting import until
from tests.support.web import served

pytestmark = pytest.mark.unit


@pytest.fixture(params=["blocking", "async"])
def post(request):
    def post_to(url, **options):
        endpoint = ModelEndpoint(url, "route", "sk-secret", wait=60, wait_setting="", limit_bytes=1 << 20, **options)
        reply = endpoint.post({}) if request.param == "blocking" else asyncio.run(endpoint.post_async({}))
        return endpoint, reply

    return post_to


def answer_with(body, status=200):
    return lambda request: (request.said(), request.reply(json.dumps(body or request.path).encode(), status))


def test_an_unknown_certificate_authority_is_reported_and_can_be_trusted(post, tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(authority.server().both)
    with served(answer_with("hello"), tls) as url:
        with pytest.raises(NoReply, match=r"certificate is not trusted.*SSL_CERT_FILE"):
            post(url)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca))
        assert post(url)[1].body == "hello"


def test_a_proxy_is_used_if_allowed(post, monkeypatch):
    with served(answer_with(None)) as proxy, served(answer_with("direct")) as url:
        # The real function bypasses the proxy for localhost.
        monkeypatch.setattr("mnemolog.http_client._find_proxy", lambda _: proxy)
        assert post(url)[1].body == f"{url}/route"
        assert post(url, proxies=False)[1].body == "direct"


@pytest.mark.parametrize("text", ["PIN 4711", "I have\na rare  disease, sadly"])
def test_an_endpoint_error_never_quotes_the_input_text(post, text):
    with served(answer_with({"error": {"code": "flagged", "message": f"not allowed: {text}"}}, 403)) as url:
        endpoint, reply = post(url)
    assert endpoint.explain(reply, [text]) == "it returned status 403, code: flagged"


class MoodyEndpoint:
    """An embeddings and chat endpoint with random outages, which always rejects the word "forbidden"."""

    TROUBLES = (
        (429, {"error": {"message": "slow down"}}),
        (400, {"error": {"message": "Your credit balance is too low"}}),
        (404, {"error": {"message": "model not found, try pulling it first"}}),
        (500, {"error": "the model cannot be loaded"}),
        (503, {}),
        (200, {"error": {"code": 502, "message": "the provider has failed"}}),
        (200, "<html>"),
        (None, None),
    )

    def __init__(self, seed):
        """Start each route with an outage."""
        self.paid = Counter()
        self._dice = {route: random.Random(f"{seed} {route}") for route in ("embeddings", "completions")}
        self._outages = {route: [dice.choice(self.TROUBLES)] * 2 for route, dice in self._dice.items()}
        self._lock = threading.Lock()

    def answer(self, request):
        request.body = json.loads(request.said())
        route = request.path.rpartition("/")[2]
        texts = request.body.get("input") or [request.body["messages"][-1]["content"]]
        with self._lock:
            dice, outage = self._dice[route], self._outages[route]
            if outage:
                self._fail(request, *outage.pop())
                return
            if dice.random() < 0.25:
                outage += [dice.choice(self.TROUBLES)] * dice.randint(1, 6)
            if any("forbidden" in text for text in texts):
                self._fail(request, 403, {"error": {"code": "guardrail"}})
                return
            self.paid.update((route, text) for text in texts)
        if route == "completions":
            models.take_notes(request)
        else:
            data = [{"embedding": vector.tolist()} for vector in HashingEmbedder().embed(texts)]
            request.reply(json.dumps({"data": data}).encode())

    @staticmethod
    def _fail(request, status, body):
        if status is None:
            request.connection.close()
        else:
            models.written(
                request, status, json.dumps(body).encode(), **({"retry-after": "0"} if status == 429 else {})
            )


def search_all(memory, user):
    """Return all indexed memories, or None if the index or the endpoint is not ready."""
    try:
        hits = memory.search("good", user=user, mode="meaning", limit=50, threshold=0)
    except Unavailable:
        return None
    return None if hits.missing else hits


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.slow), pytest.param(2, marks=pytest.mark.slow)])
def test_every_text_is_eventually_processed_or_reported_and_few_are_sent_twice(seed, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(model_endpoint, "_MIN_BACKOFF_SECONDS", 0.01)
    monkeypatch.setattr(embeddings, "_MAX_BACKOFF_SECONDS", 0.01)
    monkeypatch.setattr(index_thread, "_RETRY_SECONDS", 0.01)
    moody = MoodyEndpoint(seed)
    with served(lambda request: moody.answer(request)) as url:  # noqa: PLW0108 -- it becomes a method
        for name, value in {"EMBED_URL": url, "EXTRACT_URL": url, "EXTRACT_MODEL": "m"}.items():
            monkeypatch.setenv(f"MNEMOLOG_{name}", value)
        with Memory(tmp_path, model="api:mini") as memory:
            texts = [f"book{n} is {'forbidden' if n == 77 else 'good'} " + "so " * (n % 40) for n in range(150)]
            entries = [
                entry
                for start in range(0, 150, 50)
                for entry in memory.add_many([{"text": text} for text in texts[start : start + 50]], user=f"u{start}")
            ]
            failed = []
            for n in range(4):
                talk = memory.conversation(f"chat {n}", user=f"talker {n}")
                spoken = talk.add_many([{"role": "user", "text": f"I own {thing}{n}."} for thing in ("cat", "van")])
                flagged = talk.add("user", "I say forbidden things.") if n == 2 else None

                def learn(talk=talk):
                    with suppress(Unavailable):
                        failed.extend(talk.learn().failed)
                        return True

                until(learn)
                learned = {entry.text for entry in memory.list(user=f"talker {n}")}
                assert learned == {f"Noted: {message.text}" for message in spoken}
                assert failed == ([flagged.id] if flagged else [])
                failed.clear()
            found = {hit.id for start in range(0, 150, 50) for hit in until(partial(search_all, memory, f"u{start}"))}
            assert found == {entry.id for entry in entries} - {entries[77].id}
    assert f"memory {entries[77].id} cannot be embedded" in caplog.text
    assert "code: guardrail" in caplog.text
    assert sum(times for (_, text), times in moody.paid.items() if text.startswith("book")) <= 1.1 * len(texts)
    assert sum(times for (_, text), times in moody.paid.items() if '"by"' in text and "I own" in text) <= 3 * 4
