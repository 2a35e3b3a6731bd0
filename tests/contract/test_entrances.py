"""Every entry point accepts and rejects the same events, including those from the official CloudEvents SDKs."""

import asyncio
import base64
import json
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote
from uuid import uuid4

import httpx
import pytest

from mnemolog import AsyncMemory, Memory, MemoryEvent, SessionEvent, TurnEvent
from mnemolog.cli.main import main
from tests.support.entrances import SOURCE, Batch, File, Http, Inbox, Message, encode_structured
from tests.support.publishing import inbox_event
from tests.support.redis_servers import RedisServer
from tests.support.served_folder import serve_folder
from tests.support.system.stack import Stack

pytestmark = pytest.mark.contract
needs_sdks = pytest.mark.skipif("TEST_CLOUDEVENTS" not in os.environ, reason="TEST_CLOUDEVENTS names no folder")
with_headers = pytest.mark.parametrize("entrance", ["http", "kafka"], indirect=True)
ENTRANCES = {"http": Http, "batch": Batch, "file": File, "kafka": Inbox}
PROGRAMS = Path(__file__).parents[1] / "support" / "cloudevents_sdks"
SDKS = {
    "javascript": ["node", PROGRAMS / "encode.cjs"],
    "python": [sys.executable, PROGRAMS / "encode.py", "core"],
    "python v1": [sys.executable, PROGRAMS / "encode.py", "v1"],
}
TEXT = "Größe 42, 100%41"
EACH_ONCE = [[TEXT]] * 3
LONG_AGO = "2024-03-01T10:00:00Z"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with (
        serve_folder(tmp_path_factory.mktemp("served"), write_wait=55) as url,
        httpx.Client(base_url=url, timeout=60, trust_env=False) as http,
        Memory(url, token="any") as memory,
    ):
        yield SimpleNamespace(url=url, http=http, memory=memory, tenant="local")


@pytest.fixture(scope="module")
def deployment(kafka, tmp_path_factory):
    redis = RedisServer()
    with Stack(kafka.topics(1), redis.url, tmp_path_factory.mktemp("deployment"), write_wait=55) as stack:
        stack.callback(redis.remove)
        worker = stack.start("worker", "all")
        gateway = stack.start("serve").wait_ready()
        worker.wait_ready()
        token = json.loads(stack.run("tokens", "create", "--tenant", "acme", "--json"))["token"]
        with Memory(str(gateway.http.base_url), token=token) as memory:
            yield SimpleNamespace(cluster=stack.cluster, log=worker.log, memory=memory, tenant="acme")


@pytest.fixture(params=ENTRANCES)
def entrance(request, capsys):  # `capsys` must capture before a command runs.
    site = request.getfixturevalue("deployment" if request.param == "kafka" else "server")
    return ENTRANCES[request.param](site, request)


@pytest.fixture
def user():
    return str(uuid4())


def make_events(site, user, **dated):
    """Return an event of each plain type."""
    data_by_type = {
        "memories.add.v1": {"text": TEXT, **dated},
        "conversations.add.v1": {"conversation": "shop", "messages": [{"role": "user", "content": TEXT, **dated}]},
        "events.add.v1": {"session": "shop", "type": "order.shipped", "body": {"note": TEXT}, **dated},
    }
    sender = {"specversion": "1.0", "tenant": site.tenant, "source": SOURCE}
    return [
        sender | {"id": f"{user}/é {event_type}", "type": event_type, "data": {"user": user, **data}}
        for event_type, data in data_by_type.items()
    ]


def read_texts(memory, user):
    return [
        [entry.text for entry in memory.list(user=user)],
        [message.text for message in memory.conversation("shop", user=user).messages()],
        [event.body["note"] for event in memory.session("shop", user=user).events()],
    ]


def check_same_events(entrance, user, messages):
    """Check that the messages are stored, and that resending the events in plain form counts as a retry."""
    for sent in (messages, [*map(encode_structured, make_events(entrance.site, user))]):
        remarks = entrance.send(sent)
        assert read_texts(entrance.site.memory, user) == EACH_ONCE, remarks


def use_base64(event, charset="utf-8"):
    encoded = base64.b64encode(json.dumps(event.pop("data"), ensure_ascii=False).encode(charset)).decode()
    return event | {"data_base64": encoded, "datacontenttype": f"application/json; charset={charset}"}


FORMS = {
    "base64": use_base64,
    "base64 of Latin-1": lambda event: use_base64(event, "iso-8859-1") | {"data": None},
    "nulls": lambda event: event | dict.fromkeys(["datacontenttype", "subject", "time", "data_base64"]),
    "other attributes": lambda event: event | {"time": "yesterday", "partitionkey": "7", "retries": 2},
}


@pytest.mark.parametrize("form", FORMS)
def test_all_structured_encodings_are_parsed_as_the_same_event(entrance, user, form):
    events = map(FORMS[form], make_events(entrance.site, user))
    check_same_events(entrance, user, [*map(encode_structured, events)])


@with_headers
@pytest.mark.parametrize("charset", ["", "iso-8859-1", "utf-16"])
def test_binary_mode_events_are_parsed_like_structured_ones(entrance, user, charset):
    messages = []
    for event in make_events(entrance.site, user):
        body = json.dumps(event.pop("data"), ensure_ascii=False).encode(charset or "utf-8")
        headers = {"content-type": f"application/json; charset={charset}"} if charset else {}
        for name, text in event.items():
            headers |= {f"Ce-{name}": f'"{quote(text)}"'} if entrance.binding == "http" else {f"ce_{name}": text}
        messages.append(Message(headers, body))
    check_same_events(entrance, user, messages)


def test_batch_is_atomic_and_rejected_if_the_session_id_is_stale(entrance, user):
    def encode(kind, **data):
        data |= {"user": user, "session": "shop"}
        return encode_structured(make_events(entrance.site, uuid4().hex)[0] | {"type": kind, "data": data})

    session = entrance.site.memory.session("shop", user=user)
    old = session.add("old").session_id
    session.delete()
    new = session.add("opened").session_id

    two = [{"type": "paid", "agent": "bank"}, {"type": "packed"}]
    accepted = encode("events.add-many.v1", events=two, agent="shop", expected=2, session_id=new)
    rejected = [
        encode("events.add-many.v1", events=two, expected=2),
        encode("events.add-many.v1", events=two, session_id=old),
        encode("events.add.v1", type="late", session_id=old),
    ]
    entrance.send([accepted, accepted, *rejected])
    assert "events.2.type" in entrance.send([encode("events.add-many.v1", events=[*two, {}])])
    assert [(event.type, event.agent) for event in session.events(after=1)] == [("paid", "bank"), ("packed", "shop")]


def test_the_async_client_publishes_and_queries_a_batch(server, user):
    async def publish_and_query():
        async with AsyncMemory(server.url, token="any") as memory, memory.publisher() as publisher:
            (first,) = await memory.session("shop", user=user).add_many([{"type": "opened"}])
            for session_id in (first.session_id, str(uuid4())):
                event = SessionEvent(user=user, session="shop", type="paid", session_id=session_id)
                await publisher.outcome(await publisher.publish([event, event]))
            return await memory.for_user(user).events(type="paid", since=first.updated)

    assert [event.sequence for event in asyncio.run(publish_and_query())] == [1, 2]


@pytest.mark.parametrize("name", ["author", "eventType", "from", "body"])
def test_the_event_query_rejects_an_unknown_filter(server, name):
    assert f"{name}: there is no such parameter" in server.http.get("/events", params={name: "x"}).text


def run_sdk(sdk, events, *arguments):
    folder = os.environ["TEST_CLOUDEVENTS"]
    variables = {"PATH": os.environ["PATH"], "NODE_PATH": f"{folder}/node_modules", "PYTHONPATH": f"{folder}/python"}
    return json.loads(
        subprocess.check_output([*SDKS[sdk], *arguments], input=json.dumps(events).encode(), env=variables)
    )


@needs_sdks
@pytest.mark.parametrize("sdk", SDKS)
@pytest.mark.parametrize(
    ("entrance", "mode"),
    [
        ("http", "binary"),
        ("kafka", "binary"),
        *((name, mode) for name in ENTRANCES for mode in ("structured", "bytes")),
    ],
    indirect=["entrance"],
)
def test_an_sdks_event_is_the_same_event(entrance, user, sdk, mode):
    encoded = run_sdk(sdk, make_events(entrance.site, user), entrance.binding, mode)
    check_same_events(entrance, user, [Message(headers, body.encode()) for headers, body in encoded])


@needs_sdks
def test_the_javascript_sdks_emitter_works_with_its_defaults(server, user):
    events = [{name: event[name] for name in ("type", "source", "data")} for event in make_events(server, user)]
    responses = run_sdk("javascript", events, f"{server.url}/commands")
    assert read_texts(server.memory, user) == EACH_ONCE, responses


@pytest.mark.parametrize("where", ["folder", "server"])
def test_both_publishers_send_the_same_events(server, user, tmp_path, where):
    place = {"where": server.url, "token": "any"} if where == "server" else {"where": tmp_path, "model": "hashing"}
    events = make_events(server, user)

    async def publish_dicts():
        async with AsyncMemory(**place) as memory, memory.publisher() as publisher:
            receipts = [await publisher.publish(event["type"], event["data"], key=event["id"]) for event in events]
            return await publisher.outcomes(receipts)

    with Memory(**place) as memory, memory.publisher() as publisher:
        for model, event in zip((MemoryEvent, TurnEvent, SessionEvent), events, strict=True):
            publisher.outcome(publisher.publish(model(**event["data"]), key=event["id"]))
        assert all(outcome.result.repeated for outcome in asyncio.run(publish_dicts()))
        assert read_texts(memory, user) == EACH_ONCE


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"type": "order.shipped"}, "type: names no command"),
        ({"data": None}, "data: Field required"),
        ({"data": None, "data_base64": "é"}, "data_base64: must be a JSON object in Base64"),
        ({"datacontenttype": "text/xml"}, "must be application/json"),
    ],
    ids=["type", "no data", "base64", "content type"],
)
def test_an_invalid_event_gets_the_same_error_everywhere(entrance, user, change, error):
    assert error in entrance.send([encode_structured(event | change) for event in make_events(entrance.site, user)])
    assert read_texts(entrance.site.memory, user) == [[], [], []]


@pytest.mark.parametrize("entrance", ["http", "file", "kafka"], indirect=True)
def test_an_old_event_time_dates_data_that_has_no_date_and_a_retry_may_have_another_time(entrance):
    memory = entrance.site.memory
    for dated, year in (({"created": "2020-06-01T10:00:00Z"}, 2020), ({}, 2024)):
        user = str(uuid4())
        events = make_events(entrance.site, user, **dated)
        for time in (LONG_AGO, "2025-06-01T10:00:00Z"):
            assert "reused" not in entrance.send([encode_structured(event | {"time": time}) for event in events])

        assert read_texts(memory, user) == EACH_ONCE
        (conversation,) = memory.conversations(user=user)
        messages = memory.conversation(conversation.name, user=user).messages()
        stored = [*memory.list(user=user), *memory.events(user=user), *messages]
        assert {item.created.year for item in stored} == {year}


def test_publish_reports_an_event_for_another_tenant_and_continues(server, tmp_path, capsys):
    file = tmp_path / "events.jsonl"
    events = [inbox_event(tenant, user="mixed", text=tenant, tenant=tenant) for tenant in ("bolt", "local")]
    file.write_bytes(b"\n".join(events))

    assert main(["publish", str(file), "--to", server.url]) == 1
    assert "tenant: is named, but --tenant is not" in capsys.readouterr().err

    assert main(["publish", str(file), "--to", server.url, "--tenant", "local"]) == 1
    assert "line 1: not sent: tenant: differs from --tenant" in capsys.readouterr().err
    assert [entry.text for entry in server.memory.list(user="mixed", agent="assistant")] == ["local"]
