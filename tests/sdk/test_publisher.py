"""`Publisher` over HTTP, and the chat example, on each runtime."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import httpx
import pytest

from mnemolog import Memory, MemoryEvent, SessionEvent
from mnemolog.cli.main import main
from mnemolog.client import NotAllowed as Forbidden
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.producers import NotAllowed, NotPublished, Publisher
from tests.support.examples import run_example
from tests.support.sdk.servers import Server
from tests.support.waiting import until

pytestmark = pytest.mark.sdk
CHAT = Path(__file__).parents[2] / "examples" / "chat.txt"


def made(outcome: Outcome) -> str:
    assert isinstance(outcome.result, Accepted), outcome
    return outcome.result.facts[0].subject


def bearer(server: Server, tenant: str) -> tuple[str, str, str]:
    """Create a client, and return its id, secret and access token."""
    client = server.client(tenant)
    form = {"grant_type": "client_credentials", "client_id": client.id, "client_secret": client.secret}
    answer = httpx.post(f"{server.url}/oauth/token", data=form, trust_env=False)
    return client.id, client.secret, answer.json()["access_token"]


def test_guarantee_5_a_read_at_an_outcomes_position_sees_the_write(server: Server, tenant: str) -> None:
    client_id, secret, token = bearer(server, tenant)
    user = server.token(tenant, "ann")
    headers = {"Authorization": f"Token {user}"}
    with (
        Publisher(server.url, tenant=tenant, token=user, client_id=client_id, client_secret=secret) as agent,
        httpx.Client(base_url=server.url, trust_env=False, timeout=60) as reader,
    ):
        space = made(agent.outcome(agent.create_space(user="ann")))
        session = made(agent.outcome(agent.create_session(user="ann", space_id=space, participant="ann")))
        said = [{"body": {"content": "hi"}, "emitter": {"type": "user", "id": "ann"}}]
        where = {"user": "ann", "space_id": space, "session_id": session}
        receipts = [agent.append_events(**where, events=said) for _ in range(40)]
        outcomes = agent.outcomes(receipts, 120)
        position = {"Mnemolog-Position": receipts[-1].position(outcomes[-1])}
        path = f"/api/v2/memory/{space}/sessions/{session}/events/"
        assert reader.get(path, headers=headers | position).json()["total"] == 40
        assert [made(outcome) for outcome in outcomes] == [f"event/{n}" for n in range(40)]
        memory = agent.publish(MemoryEvent(agent="a", user="i", text="x"), key="once")
        kept = agent.outcome(memory)
        again = agent.outcome(agent.publish(MemoryEvent(agent="a", user="i", text="x"), key="once"))
        assert (made(again), isinstance(again.result, Accepted) and again.result.repeated) == (made(kept), True)
        asked = {"Authorization": f"Bearer {token}", "Mnemolog-Position": memory.position(kept)}
        assert reader.get(f"/v1/memories({made(kept)})", headers=asked).json()["content"] == "x"


def test_guarantee_8_a_publisher_cannot_access_another_tenant(server: Server, tenant: str) -> None:
    """Covers another tenant's memory, and a foreign tenant in the events."""
    client_id, secret, _ = bearer(server, tenant)
    other_id, other_secret, _ = bearer(server, f"{tenant}-b")
    with Publisher(server.url, client_id=other_id, client_secret=other_secret) as other:
        theirs = made(other.outcome(other.publish(MemoryEvent(agent="a", user="i", text="x"))))
    with Publisher(server.url, client_id=client_id, client_secret=secret) as agent:
        refused = agent.outcome(agent.update_memory(memory_id=theirs, content="mine"))
        assert getattr(refused.result, "reason", None) == "not-found"
    agent = Publisher(server.url, tenant=f"{tenant}-b", client_id=client_id, client_secret=secret)
    with pytest.raises(NotAllowed, match="a different tenant"):
        agent.publish(MemoryEvent(agent="a", user="i", text="x")).placed()
    with pytest.raises(NotPublished):
        agent.close()


def test_each_client_publishes_with_a_token_that_cannot_read(server, tenant, tmp_path):
    create = "tokens", "create", "--tenant", tenant
    token, staff = server.operate(*create, "--role", "publisher")["token"], server.operate(*create)["token"]
    with Memory(server.url, token=token) as memory:
        for kind, publisher in (("direct", Publisher(server.url, token=token)), ("borrowed", memory.publisher())):
            with publisher:
                assert made(publisher.outcome(publisher.publish(SessionEvent(user="ann", session="s", type=kind)), 120))
        with pytest.raises(Forbidden):
            memory.events(user="ann")

    data = {"user": "ann", "session": "s", "type": "shell"}
    event = {"specversion": "1.0", "id": "1", "source": "shop", "type": "events.add.v1", "data": data}
    (tmp_path / "events.jsonl").write_text(json.dumps(event))
    assert main(["publish", str(tmp_path / "events.jsonl"), "--to", server.url, "--token", token]) == 0
    with Memory(server.url, token=staff) as memory:
        until(lambda: [event.type for event in memory.events(user="ann")] == ["direct", "borrowed", "shell"])


def test_the_command_line_publishes_over_http(
    server: Server, tenant: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`publish` reads the credential files created by the operator, and selects the right one for each command."""
    credentials = []
    for name, made in (
        ("client", server.operate("clients", "create", "--tenant", tenant)),
        ("token", server.operate("tokens", "create", "--tenant", tenant, "--user", "ann")),
    ):
        (tmp_path / name).write_text(json.dumps(made), "utf-8")
        credentials += ["--credentials", str(tmp_path / name)]
    owner = {"agent": "a", "invoker": "i"}
    said: list[dict[str, Any]] = [
        {"type": "memory.add-memory.v1", "target": owner, "parts": [{"content": f"n {n}"}]} for n in range(30)
    ]
    said.append({"type": "space.create-space.v1", "target": {"user": "ann"}, "parts": [{}]})
    file = tmp_path / "in.jsonl"
    file.write_text("".join(json.dumps(one) + "\n" for one in said), "utf-8")
    for accepted in (31, 0):
        assert main(["publish", str(file), "--to", server.url, *credentials, "--json"]) == 0
        report = json.loads(capsys.readouterr().out)
        assert (report["accepted"], report["repeated"]) == (accepted, 31 - accepted)


def test_the_chat_example_recalls_earlier_statements(server: Server, tenant: str) -> None:
    client_id, secret, token = bearer(server, tenant)
    options = ["--server", server.url, "--client", client_id, secret, "--bearer", token]
    said = run_example("chat_agent.py", *options, said=CHAT.read_text("utf-8"))
    assert "I remember: My dog is called Bruno." in said
    assert "I remember: I prefer dark mode and metric units." in said
