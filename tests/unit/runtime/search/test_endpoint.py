"""Models without PyTorch: an embeddings endpoint, and the multilingual one.

To try a real endpoint, too, set TEST_EMBED_URL and TEST_EMBED_MODEL.
"""

import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import numpy as np
import pytest

from mnemolog.client import Memory, Unavailable
from mnemolog.projections.edge_index.index import EdgeVectors
from mnemolog.projections.embedding.model_hub import MULTILINGUAL
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.runtime.search.endpoint import EndpointEmbedder
from mnemolog.runtime.settings.settings import BadConfiguration
from tests.waiting import until

pytestmark = pytest.mark.unit


class Handler(BaseHTTPRequestHandler):
    """Answers in reverse order, with vectors that are not normalised, and refuses long texts as llama.cpp does."""

    def do_POST(self):
        texts = json.loads(self.rfile.read(int(self.headers["content-length"])))["input"]
        status = 500 if max(map(len, texts)) > 300 else self.server.status
        if self.headers["authorization"] != "Bearer sesame":
            status = 401
        if status == 200:
            self.server.embedded += texts
        else:
            self.server.refused.set()
        data = [{"index": n, "embedding": (3 * row).tolist()} for n, row in enumerate(HashingEmbedder().embed(texts))]
        self.send_response(status)
        self.end_headers()
        self.wfile.write(self.server.body or json.dumps({"data": data[::-1]}).encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def endpoint(monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.url = f"http://127.0.0.1:{server.server_port}/v1"
        server.status, server.body, server.embedded, server.refused = 200, None, [], threading.Event()
        monkeypatch.setenv("MNEMOLOG_EMBED_URL", server.url)
        monkeypatch.setenv("MNEMOLOG_EMBED_KEY", "sesame")
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def test_each_text_gets_its_own_vector_and_a_long_one_is_sent_whole(endpoint):
    embedder = EndpointEmbedder("api:mini", endpoint.url, "sesame")
    texts = [f"text number {n}" for n in range(70)]
    assert np.allclose(embedder.embed(texts), HashingEmbedder().embed(texts), atol=1e-6)
    endpoint.embedded.clear()
    long = " ".join(texts * 2)
    assert np.linalg.norm(embedder.embed([long])) == pytest.approx(1)
    assert "".join(text for text in endpoint.embedded if text != "mnemolog") == long


def test_a_wrong_key_is_named(endpoint):
    with pytest.raises(BadConfiguration, match=r"401.*MNEMOLOG_EMBED_KEY"):
        EndpointEmbedder("api:mini", endpoint.url, "wrong")


@pytest.mark.parametrize("body", [b"<html>", b'{"data": []}', b'{"data": [{"embedding": [1, 2]}]}', b'{"data": [1]}'])
def test_what_is_no_vector_of_the_model_is_refused(endpoint, body):
    embedder = EndpointEmbedder("api:mini", endpoint.url, "sesame")
    endpoint.body = body
    with pytest.raises(Unavailable, match="one vector"):
        embedder.embed(["tea"])


def test_what_is_added_while_the_endpoint_is_away_is_found_later(endpoint, tmp_path):
    endpoint.status = 503
    with Memory(tmp_path, model="api:mini") as memory:
        for text in ("Ann likes tea", "The dog is called Rex"):  # away from the start, then in between
            memory.add(text, user="ann")
            assert endpoint.refused.wait(60)
            endpoint.status = 200
            assert memory.search(text, user="ann", mode="meaning")[0].text == text
            endpoint.refused.clear()
            endpoint.status = 503


def test_a_deletion_does_not_wait_for_the_endpoint(endpoint, tmp_path, monkeypatch):
    removed, apply = [], EdgeVectors.apply

    async def record(self, partition, points, gone, checkpoint):
        await apply(self, partition, points, gone, checkpoint)
        removed.extend(gone)

    monkeypatch.setattr(EdgeVectors, "apply", record)
    with Memory(tmp_path, model="api:mini") as memory:
        entry = memory.add("Ann likes tea", user="ann")
        assert memory.search("tea", user="ann", mode="meaning")
        endpoint.status = 503
        memory.add("This one holds up the index", user="ann")
        memory.delete(entry.id)
        until(lambda: entry.id in removed)


@pytest.mark.skipif("TEST_EMBED_URL" not in os.environ, reason="TEST_EMBED_URL names no endpoint")
def test_a_real_endpoint(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_EMBED_URL", os.environ["TEST_EMBED_URL"])
    texts = ["Ann prefers dark mode.", "The dog is called Rex.", "1,2;3. " * 400]
    with Memory(tmp_path, model=f"api:{os.environ['TEST_EMBED_MODEL']}") as memory:
        memory.add_many([{"text": text} for text in texts], user="ann")
        until(lambda: not memory.search("anything", user="ann").missing)
        for query, text in zip(["display settings", "her pet", "1,2;3. 1,2;3."], texts, strict=True):
            assert memory.search(query, user="ann", mode="meaning")[0].text == text


@pytest.mark.slow
def test_the_multilingual_model_finds_across_languages(tmp_path):
    answers = {
        "Welches Haustier hat sie?": "Ann has a dog called Rex.",
        "她对什么过敏": "Ann ist gegen Erdnüsse allergisch.",
        "Where does she live?": "她住在北京。",
    }
    with Memory(tmp_path, model=MULTILINGUAL.repository, patience=280) as memory:
        memory.add_many([{"text": text} for text in answers.values()], user="ann")
        assert {query: memory.search(query, user="ann")[0].text for query in answers} == answers
