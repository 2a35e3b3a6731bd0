"""After an erasure, no file in a running server's folder contains the text or its vector (guarantee 7)."""

from __future__ import annotations

import http.client
import json
import struct
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from mnemolog.process.server_process import ServerProcess
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from tests.support.files import find_files
from tests.support.waiting import is_empty, until

pytestmark = pytest.mark.system
TEXT = "the launch code of the red button is seventeen"
_TIMEOUT = 300.0


class Asked:
    """A server without authentication."""

    def __init__(self, data: Path) -> None:
        self.data = data
        self._process = ServerProcess(data, "--no-auth")
        self._port = int(self._process.wait_ready().url.rsplit(":", 1)[1])

    def __call__(self, method: str, path: str, body: Any = None) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=60)
        try:
            connection.request(method, path, None if body is None else json.dumps(body))
            answer = connection.getresponse()
            raw = answer.read()
        finally:
            connection.close()
        assert answer.status < 300, raw
        return json.loads(raw) if raw else None

    def stop(self) -> None:
        self._process.stop()


@pytest.fixture(scope="module")
def ask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Asked]:
    """Return a server with no grace period and the hashing embedder."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MNEMOLOG_MODEL", "hashing")
        patch.setenv("MNEMOLOG_GRACE_DAYS", "0")
        server = Asked(tmp_path_factory.mktemp("erasure") / "data")
    yield server
    server.stop()


def forms(text: str) -> dict[str, bytes]:
    """Return the bytes of a text, and of its vector as stored in segments and the CBOR log."""
    (vector,) = HashingEmbedder().embed([text])
    row = np.asarray(vector, dtype=np.float32)
    first = int(np.flatnonzero(row)[0])
    logged = [_cbor(float(number)) for number in row[first : first + 12]]
    return {"text": text.encode(), "segment": row.tobytes(), "log": b"".join(logged)}


def _cbor(number: float) -> bytes:
    """Encode a float as CBOR, using half precision if that is lossless."""
    half = struct.pack(">e", number)
    return b"\xf9" + half if struct.unpack(">e", half)[0] == number else b"\xfa" + struct.pack(">f", number)


def test_guarantee_7_erased_data_is_removed_from_every_file(ask: Asked) -> None:
    """Covers a memory, a message, an event, an owner, and a session past its grace period."""
    owner = {"agentID": "a", "invokerID": "b"}
    memory = ask("POST", "/v1/memories", {**owner, "content": TEXT, "metadata": {"note": TEXT}})["id"]
    ask("POST", "/v1/messages", {**owner, "messageGroup": "g", "role": "USER", "content": TEXT})
    space = ask("POST", "/api/v2/memory/new/", {"description": TEXT})["memorySpaceId"]
    body = {"participants": ["p"], "lifecycleStrategies": [], "description": TEXT}
    sessions = f"/api/v2/memory/{space}/sessions/"
    session = ask("POST", sessions, body)["id"]
    event = {"body": {"content": TEXT}, "emitter": {"type": "user", "id": "p"}}
    for _ in range(2):
        ask("POST", f"{sessions}{session}/events/", event)
    found = ask("POST", "/v1/memories/search", {**owner, "query": TEXT, "threshold": 0.0, "top": 5})["value"]
    assert [hit["id"] for hit in found] == [memory]
    wanted = forms(TEXT)
    for form in wanted.values():
        assert find_files(ask.data, form), "the search for bytes must find them while they are there"

    ask("DELETE", f"/v1/memories({memory})")
    ask("POST", "/v1/admin/erasures", {"kind": "owner", **owner})
    ask("DELETE", f"{sessions}{session}/events/0/")
    ask("DELETE", f"/api/v2/memory/{space}/")
    until(lambda: find_files(ask.data, *wanted.values()), 0.2, accept=is_empty, timeout=_TIMEOUT)


def test_guarantee_7_erasure_completes_on_a_server_that_is_never_idle(ask: Asked) -> None:
    stop = threading.Event()

    def write() -> None:
        number = 0
        while not stop.is_set():
            number += 1
            ask("POST", "/v1/memories", {"agentID": "a", "invokerID": "busy", "content": f"something else, {number}"})

    memory = ask("POST", "/v1/memories", {"agentID": "a", "invokerID": "b", "content": TEXT})["id"]
    wanted = forms(TEXT)
    writers = [threading.Thread(target=write) for _ in range(2)]
    for writer in writers:
        writer.start()
    try:
        ask("DELETE", f"/v1/memories({memory})")
        until(lambda: find_files(ask.data, *wanted.values()), 0.2, accept=is_empty, timeout=_TIMEOUT)
    finally:
        stop.set()
        for writer in writers:
            writer.join()


def test_guarantee_7_erased_owners_name_is_removed_from_every_file(ask: Asked) -> None:
    """Auditors can see who searched an owner's memories, but only until the owner is erased."""
    name = "an-invoker-who-leaves"
    owner = {"agentID": "a", "invokerID": name}

    def told() -> list[tuple[str, int, int]]:
        records = ask("GET", f"/audit/usage?agent=a&user={name}&actor=anonymous")["records"]
        return [(r["action"], r["calls"], r["found"]) for r in records if r["action"] != "audit"]

    ask("POST", "/v1/memories", {**owner, "content": TEXT})
    for _ in range(2):
        ask("POST", "/v1/memories/search", {**owner, "query": TEXT, "threshold": 0.0})
    until(told, 0.2, accept=lambda records: records == [("search", 2, 2)], timeout=_TIMEOUT)
    assert find_files(ask.data, name.encode())

    ask("POST", "/v1/admin/erasures", {"kind": "owner", **owner})
    until(lambda: find_files(ask.data, name.encode()), 0.2, accept=is_empty, timeout=_TIMEOUT)
    everything = ask("GET", "/audit/usage")["records"]
    assert not [record for record in everything if record["scope"].get("invoker") == name]
