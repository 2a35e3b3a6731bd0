"""One person's data, written over routes that every release has, and a request for each route that reads."""

import contextlib
import io
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import httpx
import pytest

from deploy.stack.kafka import free_port
from tests.support.path_names import repeat_name
from tests.support.waiting import until

LATER = "2099-01-01T00:00:00Z"
ANN = {"agentID": "assistant", "invokerID": "ann"}

LAST_RELEASE = "187f241c"


def unpack_release(commit, folder, paths=("mnemolog", "producers", "projections", "workers")):
    """Return a folder with the source of a release, from git's history."""
    command = ["git", "archive", commit, *paths]
    archive = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout lacks the commit {commit}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder, filter="data")
    return folder


@contextlib.contextmanager
def running(source, *arguments, **settings):
    """Run `mnemolog …` from a source tree, or from this one."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
    environment |= {f"MNEMOLOG_{name.upper()}": str(value) for name, value in {"model": "hashing", **settings}.items()}
    command = [sys.executable, "-m", "mnemolog.runtime.cli", *arguments]
    with subprocess.Popen(command, cwd=source, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def run(source, *arguments, **settings):
    with running(source, *arguments, **settings) as process:
        output, _ = process.communicate()
    assert process.returncode == 0, output
    return output


@contextlib.contextmanager
def serving(source, *options, **settings):
    """Yield a client once the server answers reads. `send` waits until search is ready."""
    port = free_port()
    with (
        running(source, "serve", *options, port=port, **settings) as process,
        httpx.Client(auth=repeat_name, base_url=f"http://127.0.0.1:{port}", timeout=120, trust_env=False) as http,
    ):
        until(lambda: process.poll() is not None or _is_ready(http), 0.2, timeout=240)
        assert process.poll() is None
        yield http


def _is_ready(http):
    with contextlib.suppress(httpx.TransportError):
        return http.get("/v1/memories").is_success
    return False


def send(http, method, path, body=None):
    """Retry a request until it no longer returns 503 or 504."""
    headers = {"idempotency-key": os.urandom(8).hex()}
    return until(
        lambda: http.request(method, path, json=body, headers=headers),
        0.2,
        accept=lambda response: response.status_code not in {503, 504},
        timeout=240,
    )


def write(http, method, path, body=None):
    response = send(http, method, path, body)
    assert response.is_success, response.text
    return response.json() if response.content else None


def store_ann(http):
    """Return the ids of what was written."""
    memory, gone = (write(http, "POST", "/v1/memories", ANN | {"content": text})["id"] for text in ("tea", "a secret"))
    write(http, "PATCH", f"/v1/memories({memory})", {"content": "likes green tea"})
    write(http, "DELETE", f"/v1/memories({gone})")
    for group in ("trip", "work", "trip"):
        message = write(http, "POST", "/v1/messages", ANN | {"messageGroup": group, "role": "USER", "content": "hi"})
    space = write(http, "POST", "/api/v2/memory/new/", {"description": "plans"})["memorySpaceId"]
    return {"memory": memory, "message": message["id"], "space": space, "session": store_session(http, space, "ann", 2)}


def store_session(http, space, user, events):
    sessions = f"/api/v2/memory/{space}/sessions/"
    session = write(http, "POST", sessions, {"participants": [user]})["id"]
    event = {"body": {"content": "hello"}, "emitter": {"type": "user", "id": user}, "type": "message"}
    write(http, "POST", f"{sessions}{session}/events/batch/", {"events": [event] * events})
    return session


def list_reads(memory, message, space, session):
    """Return (method, path, body) of requests whose answers have the same size however much others store."""
    owner, sessions = "agent=assistant&user=ann", f"/api/v2/memory/{space}/sessions/"
    paths = [
        "/memories?user=ann",
        "/memories?key=none",
        f"/memories/{memory}",
        f"/memories/{memory}/history",
        "/conversations?user=ann",
        "/conversations/trip/messages?user=ann&last=5",
        "/people?limit=1",
        "/people/ann",
        "/people/ann/export",
        "/v1/memories?$top=1&$count=true",
        f"/v1/memories({memory})",
        "/v1/messages?$top=2&$count=true",
        "/v1/messages?$filter=messageGroup eq 'trip'",
        f"/v1/messages({message})",
        "/v1/admin/retentionConfig",
        "/api/v2/memory/?limit=1",
        f"/api/v2/memory/{space}/",
        f"/api/v2/memory/{space}/extractions/",
        f"{sessions}?limit=1",
        f"{sessions}?participants=ann",
        f"{sessions}{session}/",
        f"{sessions}{session}/events/",
        f"/audit/history?stream={session}",
        f"/audit/history?{owner}",
        f"/audit/state?as_of={LATER}&stream={memory}",
        f"/audit/state?as_of={LATER}&{owner}",
        "/audit/changes?limit=3",
        "/audit/erasures",
    ]
    bodies = [
        ("/memories/search", {"user": "ann", "query": "green tea", "as_of": LATER}),
        ("/v1/memories/search", ANN | {"query": "green tea", "threshold": 0}),
        ("/audit/search", {"agent": "assistant", "user": "ann", "query": "green tea", "as_of": LATER}),
        ("/v1/admin/erasures/preview", ANN | {"kind": "owner"}),
    ]
    return [("GET", path, None) for path in paths] + [("POST", path, body) for path, body in bodies]
