"""Test each documented limit just below and above it, on a server with capped memory and CPU time."""

import gzip
import json
import os
import resource
import sys
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from mnemolog.process.server_process import ServerProcess, run, run_json

pytestmark = [pytest.mark.system, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's prlimit")]
MEMORY = {"user": "ann", "text": "tea"}
SEARCH = {"user": "ann", "query": "tea", "mode": "words"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    started = ServerProcess(
        tmp_path_factory.mktemp("limits") / "data", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"}
    )
    try:
        started.wait_ready()
        resource.prlimit(started.pid, resource.RLIMIT_DATA, (2 << 30, 2 << 30))
        resource.prlimit(started.pid, resource.RLIMIT_CPU, (120, 120))
        yield started
    finally:
        started.stop()


def create_token(server, tenant, role="program"):
    return run_json("tokens", "create", "--data", str(server.data), "--tenant", tenant, "--role", role)


def connect(server, token):
    return httpx.Client(
        base_url=server.url, headers={"authorization": f"Bearer {token['token']}"}, timeout=60, trust_env=False
    )


@pytest.fixture(scope="module")
def tenants(server):
    with connect(server, create_token(server, "one")) as one, connect(server, create_token(server, "two")) as two:
        yield one, two


def nest(levels):
    return {"a": nest(levels - 1)} if levels else 1


LIMITS = {
    "bytes": (4 << 20, "/memories", lambda n: json.dumps(MEMORY).encode().ljust(n)),
    "unpacked bytes": (4 << 20, "/memories", lambda n: gzip.compress(json.dumps(MEMORY).encode().ljust(n))),
    "gzip members": (
        100,
        "/memories",
        lambda n: gzip.compress(b"") * (n - 1) + gzip.compress(json.dumps(MEMORY).encode()),
    ),
    "containers": (
        250_000,
        "/memories",
        lambda n: {"user": "bob", "text": "[{" * 9, "metadata": {"a": [[]] * (n - 3)}},
    ),
    "nesting": (100, "/memories", lambda n: MEMORY | {"metadata": nest(n - 1)}),
    "messages": (
        200,
        "/conversations/c/messages",
        lambda n: {"user": "ann", "messages": [{"role": "user", "text": "a"}] * n},
    ),
    "hits": (100, "/memories/search", lambda n: SEARCH | {"limit": n}),
    "conditions": (50, "/memories/search", lambda n: SEARCH | {"where": {"$or": [{"k": k} for k in range(n)]}}),
    "values": (1_000, "/memories/search", lambda n: SEARCH | {"where": {"k": {"$nin": list(range(n))}}}),
    "nested conditions": (16, "/memories/search", lambda n: SEARCH | {"where": nest(n)}),
}


@pytest.mark.parametrize("name", LIMITS)
def test_guarantee_10_each_limit_is_exact_and_does_not_affect_other_tenants(tenants, name):
    (one, two), (limit, path, build) = tenants, LIMITS[name]

    def send(size):
        body = build(size)
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        return one.post(path, content=body, headers={"content-encoding": "gzip" if body[0] == 0x1F else "identity"})

    with ThreadPoolExecutor(2) as threads:
        answers = threads.map(send, (limit, limit + 1))
        assert two.post("/memories", json=MEMORY).is_success
        below, above = answers
    assert below.is_success, below.text[:300]
    assert above.is_client_error
    assert str(limit) in above.text


@pytest.mark.parametrize("charset", ["hex", "zlib", "idna", "punycode", "rot13", "undefined", "unicode_escape"])
def test_guarantee_10_a_codec_that_is_not_a_charset_is_rejected(tenants, charset):
    headers = {"content-type": f"application/json; charset={charset}"}
    assert tenants[0].post("/memories", content=json.dumps(MEMORY), headers=headers).status_code == 415


def test_revoking_a_credential_stops_its_open_change_feed(server, tenants):
    token = create_token(server, "two", "auditor")
    with (
        connect(server, token) as auditor,
        auditor.stream("GET", "/audit/changes", headers={"accept": "text/event-stream"}) as feed,
    ):
        lines = feed.iter_lines()
        tenants[1].post("/memories", json=MEMORY | {"text": "BEFORE"}).raise_for_status()
        assert any("BEFORE" in line for line in lines)
        run("tokens", "revoke", token["id"], "--data", str(server.data))
        tenants[1].post("/memories", json=MEMORY | {"text": "AFTERWARDS"}).raise_for_status()
        assert not any("AFTERWARDS" in line for line in lines)
