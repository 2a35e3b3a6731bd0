"""Data from an earlier release gives the same answers now. The old code is run from git history."""

import shutil
import uuid

import pytest
import redis

from tests.support.audit.verdicts import assert_audit_passed
from tests.support.redis_servers import RedisServer
from tests.support.system.reading import list_reads, run, running, send, serving, store_ann, unpack_release, write

pytestmark = pytest.mark.system


@pytest.fixture(scope="module", params=["fd3f048", "f761e94"])
def release(request, tmp_path_factory):
    return unpack_release(request.param, tmp_path_factory.mktemp(request.param))


def use_old_audit_names(method, path, body):
    if not path.startswith("/audit/"):
        return method, path, body
    names = {"user": "invokerID", "agent": "agentID", "as_of": "asOf"}
    for new, old in names.items():
        path = path.replace(f"{new}=", f"{old}=")
    return method, path, body and {names.get(name, name): value for name, value in body.items()}


def record_answers(http, release):
    # The first two change with time. The first release's search needs a package that is no longer installed.
    left_out = ["changes", "preview", *(["search"] if release.name.startswith("fd3f048") else [])]
    lasting = [read for read in list_reads(**store_ann(http)) if not any(word in read[1] for word in left_out)]
    for _, path, body in lasting:
        # Old releases searched the past only by meaning, but the default now includes words.
        if path == "/memories/search":
            body["mode"] = "meaning"
    responses = [(read, send(http, *use_old_audit_names(*read))) for read in lasting]
    answers = [(read, response.json()) for read, response in responses if response.is_success]
    assert len(answers) > 15
    return answers


def without_new_fields(new, old):
    if isinstance(new, dict) and isinstance(old, dict):
        return {name: without_new_fields(new[name], old[name]) for name in new.keys() & old.keys()}
    if isinstance(new, list) and isinstance(old, list) and len(new) == len(old):
        return list(map(without_new_fields, new, old))
    return pytest.approx(new) if isinstance(new, float) else new


def check_answers(http, answers):
    assert write(http, "GET", "/people")["items"][0]["messages"] == 3  # waits for all partitions
    for read, old in answers:
        assert without_new_fields(write(http, *read), old) == old, read
    write(http, "POST", "/conversations/work/messages", {"user": "ann", "messages": [{"role": "user", "text": "more"}]})
    assert [one["name"] for one in write(http, "GET", "/conversations?user=ann")["items"]] == ["work", "trip"]


def test_a_folder_is_upgraded_by_whatever_opens_it(release, tmp_path):
    data = tmp_path / "data"
    people = ("people", "list", "--tenant", "local")
    with serving(release, "--no-auth", data=data) as http:
        with running(None, *people, data=data) as early:
            assert early.wait() == 1, "the views of a running server are left alone"
        answers = record_answers(http, release)
    assert "ann" in run(None, *people, data=shutil.copytree(data, tmp_path / "copy", ignore=lambda *_: ["vectors"]))
    with serving(None, "--no-auth", data=data) as http:
        check_answers(http, answers)
    has_searched = any(path == "/memories/search" for (_, path, _), _ in answers)  # A search waits for the index.
    assert_audit_passed(run(None, "audit", "verify", data=data), needs_vectors=has_searched)


@pytest.mark.parametrize(("release", "rebuild"), [("fd3f048", True), ("f761e94", False)], indirect=["release"])
def test_redis_is_upgraded_by_projectors_or_by_a_rebuild(release, rebuild, kafka, tmp_path, request):
    server = RedisServer()
    request.addfinalizer(server.remove)
    settings = {
        "runtime": "kafka",
        "kafka": kafka.servers,
        "redis": server.url,
        "partitions": 2,
        "token_key": "5e" * 32,
    }
    settings |= {"topic_prefix": f"t{uuid.uuid4().hex[:8]}.", "data": tmp_path}
    # The first release cannot create topics on a broker with auto-creation, like this one.
    run(None if release.name.startswith("fd3f048") else release, "topics", "create", **settings)
    with running(release, "worker", "all", **settings), serving(release, "--no-auth", **settings) as http:
        answers = record_answers(http, release)
    with redis.Redis.from_url(server.url) as client:
        assert {client.type(key) for key in client.keys("*}:r:*")} == {b"hash"}
        run(None, "topics", "create", **settings)
        if rebuild:
            assert "version 2 is live" in run(None, "projections", "rebuild", **settings)
        with running(None, "worker", "all", **settings), serving(None, "--no-auth", **settings) as http:
            check_answers(http, answers)
        run(None, "projections", "drop-old", **settings)
        assert {client.type(key) for key in client.keys("*}:r:*")} == {b"string"}
    assert_audit_passed(run(None, "audit", "verify", "--jobs", "1", **settings))
