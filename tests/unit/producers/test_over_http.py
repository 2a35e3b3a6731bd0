"""The publisher over HTTP, against a small server that answers as told: batches, retries, refusals, late outcomes."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from mnemolog.domain import cloud_event
from mnemolog.domain.codec import encode_outcome
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.domain.values.records import Position
from mnemolog.producers import Away, Invalid, Late, NotAllowed, NotPublished, Publisher, Receipt, TooLarge, over_http
from mnemolog.producers.server_connection import Credentials, ServerConnection
from tests.support.forking import publish_across_fork
from tests.support.waiting import until

pytestmark = pytest.mark.unit
Answer = tuple[int, Any]


class Fake:
    """A server on a port of its own; `script` gives the answers before it answers as usual."""

    def __init__(self) -> None:
        self.requests: list[tuple[str, dict[str, str], Any]] = []
        self.script: list[Callable[[list[Any]], Answer | None]] = []
        self.gate = threading.Event()
        self.gate.set()
        self.placed = 0
        outer = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                raw = self.rfile.read(int(self.headers["content-length"]))
                outer.gate.wait()
                found = outer.answer(self.path, {k.lower(): v for k, v in self.headers.items()}, raw)
                if found is None:
                    self.close_connection = True
                    return
                body = json.dumps(found[1]).encode()
                self.send_response(found[0])
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.thread = threading.Thread(target=self.server.serve_forever, args=[0.01])
        self.thread.start()
        self.url = f"http://127.0.0.1:{self.server.server_address[1]}"

    def answer(self, path: str, headers: dict[str, str], raw: bytes) -> Answer | None:
        """Return the answer to a request; None closes the connection without one."""
        if path == "/oauth/token":
            self.requests.append((path, headers, raw.decode()))
            return 200, {"access_token": f"t{len(self.requests)}", "expires_in": 3_600}
        body = json.loads(raw)
        events = body if isinstance(body, list) else [body]
        self.requests.append((path, headers, events))
        if self.script:
            return self.script.pop(0)(events)
        items = [self.item(event) for event in events]
        return 200, {"items": items} if isinstance(body, list) else items[0]

    def item(self, event: Any, *, outcome: bool = True) -> dict[str, Any]:
        """Return a receipt."""
        offset, self.placed = self.placed, self.placed + 1
        place = {"topic": "memory.commands", "partition": 0, "offset": offset, "slot": 7}
        found = {"id": event["id"], "command": "c-" + event["id"], **place}
        told = Outcome(found["command"], Accepted(()), Position(0, offset + 1), Position(0, offset))
        return {**found, "outcome": json.loads(encode_outcome(told).value)} if outcome else found

    def published(self) -> list[list[str]]:
        """Return the ids of each request to publish."""
        return [[event["id"] for event in body] for path, _, body in self.requests if path == "/commands"]


@pytest.fixture
def fake() -> Iterator[Fake]:
    """Run a server."""
    server = Fake()
    yield server
    server.gate.set()
    server.server.shutdown()
    server.server.server_close()
    server.thread.join()


def add(agent: Publisher, key: str = "", content: str = "x") -> Receipt:
    """Publish a memory."""
    return agent.add_memory(agent="a", invoker="i", content=content, key=key)


def refuse(status: int, text: str = "no") -> Callable[[list[Any]], Answer]:
    """Return an answer that refuses."""
    return lambda _: (status, {"error": {"code": str(status), "message": text}})


def under_way(agent: Publisher) -> None:
    """Wait until the publisher's thread has sent a request."""
    until(lambda: agent._transport._connect_once()._busy, 0.001)


def hang_up(events: list[Any]) -> None:
    """Close the connection without an answer."""
    del events


def test_one_command_is_sent_structured_and_several_as_a_batch(fake: Fake) -> None:
    """What comes while a request is under way goes together, in order; the receipt has what the server said."""
    with Publisher(fake.url, tenant="acme") as agent:
        fake.gate.clear()
        first = add(agent, "k0")
        under_way(agent)
        rest = [add(agent, f"k{n}") for n in range(1, 4)]
        fake.gate.set()
        assert [agent.outcome(one).command for one in (first, *rest)] == ["c-k0", "c-k1", "c-k2", "c-k3"]
        assert [one.offset for one in (first, *rest)] == [0, 1, 2, 3]
        assert first.position(agent.outcome(first)) == "7/0:1"
    assert fake.published() == [["k0"], ["k1", "k2", "k3"]]
    kinds = [headers["content-type"] for _, headers, _ in fake.requests]
    assert kinds == [cloud_event.STRUCTURED, cloud_event.BATCH]
    assert all(headers["prefer"].startswith("wait=") for _, headers, _ in fake.requests)
    assert fake.requests[0][2][0]["tenant"] == "acme"


def test_a_failed_request_is_retried_with_the_same_ids(fake: Fake, monkeypatch: pytest.MonkeyPatch) -> None:
    """A closed connection, 500, 503 and 504, 429: a repeat is safe, so it is repeated."""
    monkeypatch.setattr(over_http, "_FIRST_BACKOFF_SECONDS", 0.001)
    fake.script = [hang_up, refuse(500), refuse(503), refuse(504), refuse(429)]
    with Publisher(fake.url) as agent:
        assert agent.outcome(add(agent)).command.startswith("c-")
    ids = {identifier for request in fake.published() for identifier in request}
    assert len(ids) == 1
    assert len(fake.published()) >= 6


def test_an_unreachable_server_raises_at_once() -> None:
    """Before anything is published: retries are for a server that was reached and is down for a while."""
    with pytest.raises(Away, match=r"http://127.0.0.1:1 does not answer: .*server is running"):
        Publisher("http://127.0.0.1:1")


def test_a_long_retry_is_logged_once_per_request(
    fake: Fake, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Once for each request, and not for a moment's absence."""
    monkeypatch.setattr(over_http, "_FIRST_BACKOFF_SECONDS", 0.001)
    monkeypatch.setattr(over_http, "_LOGGED_BACKOFF_SECONDS", 0.003)
    with Publisher(fake.url) as agent:
        for refusals, said in ((2, 0), (6, 1)):
            caplog.clear()
            fake.script = [refuse(503, "starting")] * refusals
            assert agent.outcome(add(agent)).command.startswith("c-")
            told = [record.getMessage() for record in caplog.records if record.name == over_http.__name__]
            assert told == [f"waiting for the server: {fake.url} answers 503: starting; retrying"] * said


def test_after_the_retry_timeout_the_receipt_and_the_flush_raise(fake: Fake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error says that the command may have been stored anyway."""
    monkeypatch.setattr(over_http, "_RETRY_TIMEOUT_SECONDS", 0.0)
    fake.script = [refuse(503, "away")] * 4
    with Publisher(fake.url) as agent:
        lost = add(agent, "k")
        with pytest.raises(Away, match=r"503: away.*k, may have been stored anyway"):
            lost.placed()
        with pytest.raises(NotPublished) as error:
            agent.flush()
        assert error.value.receipts == (lost,)


def test_the_retry_timeout_also_fails_the_commands_queued_behind(fake: Fake, monkeypatch: pytest.MonkeyPatch) -> None:
    """The timeout counts once for all that is queued, not for each batch; what comes later has its own."""
    monkeypatch.setattr(over_http, "_RETRY_TIMEOUT_SECONDS", 0.0)
    fake.script = [refuse(503)]
    with Publisher(fake.url) as agent:
        fake.gate.clear()
        lost = [add(agent, "k0")]
        under_way(agent)
        lost += [add(agent, f"k{n}") for n in range(1, 4)]
        fake.gate.set()
        with pytest.raises(NotPublished) as error:
            agent.flush()
        assert error.value.receipts == tuple(lost)
        with pytest.raises(Away, match="was not sent"):
            lost[-1].placed()
        assert isinstance(agent.outcome(add(agent, "k4")).result, Accepted)
    assert fake.published() == [["k0"], ["k4"]]


def test_a_command_that_waits_for_room_is_refused_when_the_publisher_closes(fake, monkeypatch):
    """Queued after the thread's end, it would have a receipt and never be sent."""
    monkeypatch.setattr(over_http, "_MAX_QUEUED_BYTES", 0)
    with Publisher(fake.url) as agent, ThreadPoolExecutor() as pool:
        fake.gate.clear()
        add(agent, "k0")
        under_way(agent)
        add(agent, "k1")
        transport = agent._transport._connect_once()
        waiting = threading.Event()
        wait = transport._changed.wait
        monkeypatch.setattr(transport._changed, "wait", lambda *timeout: waiting.set() or wait(*timeout))
        blocked = pool.submit(add, agent, "k2")
        try:
            assert waiting.wait(30)
            pool.submit(transport.close)
            with pytest.raises(Away, match="has been closed"):
                blocked.result(30)
        finally:
            fake.gate.set()
    assert fake.published() == [["k0"], ["k1"]]


def test_of_a_refused_batch_only_the_wrong_one_is_refused(fake: Fake) -> None:
    """Each is sent alone; the errors say what to do with them."""

    def take(events: list[Any]) -> Answer:
        return 200, fake.item(events[0])

    with Publisher(fake.url) as agent:
        fake.gate.clear()
        add(agent, "k0")
        under_way(agent)
        several = [add(agent, f"k{n}") for n in range(1, 4)]
        fake.script = [
            lambda e: (200, fake.item(e[0])),
            refuse(400),
            lambda e: (200, fake.item(e[0])),
            refuse(403, "why"),
        ]
        fake.gate.set()
        assert isinstance(agent.outcome(several[0]).result, Accepted)
        assert isinstance(agent.outcome(several[2]).result, Accepted)
        with pytest.raises(NotAllowed, match="403: why"):
            agent.outcome(several[1])
        with pytest.raises(NotPublished):
            agent.flush()
    assert fake.published()[1:] == [["k1", "k2", "k3"], ["k1"], ["k2"], ["k3"]]


@pytest.mark.parametrize(("status", "error"), [(400, Invalid), (404, Invalid), (401, NotAllowed), (413, TooLarge)])
def test_a_refusal_is_final(fake: Fake, status: int, error: type[Exception]) -> None:
    """Not sent again: it would be refused again. Nobody is told that it may be in the log."""
    fake.script = [refuse(status)]
    agent = Publisher(fake.url)
    with pytest.raises(error):
        add(agent).placed()
    with pytest.raises(NotPublished, match=rf"1 commands were not acknowledged: .* answers {status}: no$"):
        agent.close()
    assert len(fake.published()) == 1


@pytest.mark.parametrize("answer", [{"hello": "world"}, {"items": []}, [], "hello", None])
def test_a_foreign_servers_response_fails_the_commands(fake: Fake, answer: Any) -> None:
    """Something else is at the address: nobody waits for ever, and the publisher goes on."""
    fake.script = [lambda _: (200, answer)] * 2
    with Publisher(fake.url) as agent:
        fake.gate.clear()
        lost = [add(agent)]
        under_way(agent)
        lost += [add(agent), add(agent)]
        fake.gate.set()
        with pytest.raises(NotPublished, match=r"3 commands .* not that of a mnemolog server") as error:
            agent.flush()
        assert error.value.receipts == tuple(lost)
        assert isinstance(agent.outcome(add(agent)).result, Accepted)


def test_a_missing_outcome_is_fetched_by_sending_the_command_again(fake: Fake) -> None:
    """202 without one: the receipt is there, and whoever waits sends the command again; the repeat's outcome is its."""
    fake.script = [lambda e: (202, fake.item(e[0], outcome=False))] * 2
    with Publisher(fake.url) as agent:
        receipt = add(agent, "k")
        assert receipt.offset == 0
        outcome = agent.outcome(receipt)
        assert outcome.source == Position(0, receipt.offset) == Position(0, 2)
    assert fake.published() == [["k"]] * 3


def test_waiting_for_an_outcome_backs_off(fake: Fake) -> None:
    """Each repeat is one more command in the log: the pauses between them grow."""
    fake.script = [lambda e: (202, fake.item(e[0], outcome=False))] * 100
    with Publisher(fake.url) as agent:
        with pytest.raises(Late):
            agent.outcome(add(agent, "k"), 0.5)
        fake.script.clear()
    assert 2 <= len(fake.published()) <= 5


def test_outcome_raises_late_after_the_callers_timeout(fake: Fake) -> None:
    """A server that does not answer: Late, also before the command was placed."""
    fake.gate.clear()
    with Publisher(fake.url) as agent:
        with pytest.raises(Late):
            agent.outcome(add(agent), 0.05)
        fake.gate.set()


def test_each_command_goes_with_the_credential_that_opens_it(fake: Fake) -> None:
    """The API token for spaces and sessions, the client's token for the rest, fetched once."""
    with Publisher(fake.url, token="api", client_id="me", client_secret="pw") as agent:
        agent.outcome(add(agent))
        agent.outcome(agent.create_space(user="u"))
        agent.outcome(add(agent))
    said = [headers.get("authorization", "") for path, headers, _ in fake.requests if path == "/commands"]
    assert said == ["Bearer t1", "Token api", "Bearer t1"]
    ((_, asked, form),) = [request for request in fake.requests if request[0] == "/oauth/token"]
    assert (asked["authorization"][:6], form) == ("Basic ", "grant_type=client_credentials")


def test_an_expired_token_is_refreshed(fake: Fake) -> None:
    """401 with a fetched token: once more with a fresh one."""
    fake.script = [refuse(401)]
    with Publisher(fake.url, client_id="me", client_secret="pw") as agent:
        assert isinstance(agent.outcome(add(agent)).result, Accepted)
    assert [path for path, _, _ in fake.requests] == ["/oauth/token", "/commands"] * 2


@pytest.mark.parametrize(
    ("url", "warned"),
    [
        ("http://memory.example.org", True),
        ("https://memory.example.org", False),
        ("http://127.0.0.1:8080", False),
        ("http://10.0.0.7", False),
        ("http://gateway:8080", False),
        ("http://memory.internal", False),
    ],
)
def test_a_credential_without_tls_to_a_remote_server_logs_a_warning(
    url: str, warned: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """To a server that is neither on this machine nor on its network; nothing is sent for that."""
    ServerConnection(url, Credentials(client_id="a", client_secret="hunter2"))
    assert ("without TLS" in caplog.text) is warned
    assert "hunter2" not in caplog.text


def test_a_forked_process_publishes_through_its_own_connection(fake: Fake) -> None:
    """What the parent had queued is sent once, by the parent, and the child is told that it cannot wait for that."""
    assert publish_across_fork(f"Publisher({fake.url!r}, tenant='acme')") == list(range(5))
    assert sum(map(len, fake.published())) == 5
