"""A write to a space, session or event returns what it wrote, even if another write comes before its response."""

import asyncio
import uuid

import pytest

from tests.support.over_http import expect, open_app, open_session

pytestmark = pytest.mark.unit
EVENT = {"body": {"content": "first"}, "emitter": {"type": "agent"}}


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("sessions")) as opened:
        yield opened


@pytest.fixture
def send(app):
    return app.connect(uuid.uuid4().hex)


@pytest.fixture
def send_overtaken(app, send, monkeypatch):
    """Return a function that sends a write, and runs another request between its decision and its response."""
    bus = app.services.ports.bus
    send_envelopes = bus.send_envelopes
    headers = {"authorization": send("GET", "/api/v2/version/").request.headers["authorization"]}

    def send_first(write, make_second):
        async def decide_then_overtake(ctx, envelopes):
            monkeypatch.undo()
            results = await send_envelopes(ctx, envelopes)
            method, url, body = make_second(results[0].facts[0].subject)
            expect(await asyncio.create_task(app.client.request(method, url, json=body, headers=headers)))
            return results

        monkeypatch.setattr(bus, "send_envelopes", decide_then_overtake)
        return expect(send(*write))

    return send_first


@pytest.mark.parametrize("method", ["PATCH", "DELETE"])
def test_spaces_and_sessions_are_returned_as_they_were_written(send, send_overtaken, method):
    mine, theirs = {"description": "mine"}, {"description": "theirs"}
    created = send_overtaken(
        ("POST", "/api/v2/memory/new/", mine), lambda new: (method, f"/api/v2/memory/{new}/", theirs)
    )
    assert created["description"] == "mine"
    space, session = open_session(send, "ann")
    space_url = f"/api/v2/memory/{space}/"
    session_url = f"{space_url}sessions/{session}/"
    strategies = expect(send("GET", session_url))["lifecycleStrategies"]
    write = ("POST", f"{space_url}sessions/", {"participants": ["ann"], **mine})
    created = send_overtaken(write, lambda new: (method, f"{space_url}sessions/{new}/", theirs))
    assert (created["description"], created["version"], created["lifecycleStrategies"]) == ("mine", 1, strategies)
    changed = send_overtaken(("PATCH", session_url, mine), lambda _: (method, session_url, theirs))
    assert (changed["description"], changed["version"]) == ("mine", 2)
    assert send_overtaken(("PATCH", space_url, mine), lambda _: (method, space_url, theirs))["description"] == "mine"


@pytest.mark.parametrize("method", ["PATCH", "DELETE"])
def test_events_are_returned_as_they_were_written(send, send_overtaken, method):
    events = "/api/v2/memory/{}/sessions/{}/events/".format(*open_session(send, "ann"))
    theirs = {"body": {"content": "theirs"}, "type": "theirs"}
    write = ("POST", f"{events}batch/", {"events": [EVENT, EVENT]})
    first, second = send_overtaken(write, lambda _: (method, f"{events}0/", theirs))["items"]
    assert first == second | {"sequenceId": 0, "createdAt": first["createdAt"]}
    assert second == expect(send("GET", events))["items"][-1]
    write = ("PATCH", f"{events}1/", {"body": {"content": "mine"}})
    changed = send_overtaken(write, lambda _: (method, f"{events}1/", theirs))
    assert changed == second | {"body": {"content": "mine"}, "createdAt": changed["createdAt"]}
    stale = send("PATCH", f"{events}1/?createdAt={changed['createdAt']}", {"type": "late"})
    assert stale.status_code == (422 if method == "PATCH" else 404)


def test_concurrent_writers_each_receive_their_own_version(app, send):
    url = "/api/v2/memory/{}/sessions/{}/".format(*open_session(send, "ann"))
    headers = {"authorization": send("GET", url).request.headers["authorization"]}

    async def write_all():
        changes = [{"description": str(number)} for number in range(12)]
        return await asyncio.gather(*(app.client.patch(url, json=change, headers=headers) for change in changes))

    told = {session["version"]: session["description"] for session in map(expect, app.run(write_all()))}
    history = expect(send("GET", f"/audit/history?stream={url.split('/')[-2]}"))["entries"][1:]
    stored = [next(one["after"] for one in entry["changes"] if one["field"] == "description") for entry in history]
    assert told == dict(enumerate(stored, start=2))
