"""Writes return their command id and position, reads can wait for a position, and timeouts say what to do."""

from __future__ import annotations

import uuid
from dataclasses import replace

import pytest

from mnemolog.domain.codec import Envelope
from mnemolog.domain.key_scopes import make_prefix
from mnemolog.domain.values.ids import command_id, slot_of
from mnemolog.domain.values.outcomes import Accepted, Reason, Rejected
from mnemolog.domain.values.records import Position
from tests.support.gateway_fakes import Server, World, id_in

pytestmark = pytest.mark.unit

MEMORY = {"agentID": "planner", "invokerID": "ada", "content": "c"}
COMMAND_ID = command_id("acme", "client/planner", make_prefix(MEMORY["invokerID"]) + "k")
SLOT = slot_of("acme", "planner", "ada")


def test_guarantee_5_a_write_returns_its_command_id_and_position_in_headers() -> None:
    server = Server()
    accepted = server.sap("POST", "/v1/memories", json=MEMORY)
    server.world.answer = lambda _: Rejected(Reason.NOT_FOUND, "gone")
    refused = server.sap("DELETE", f"/v1/memories({id_in(5)})")
    for response, envelope, slot in zip((accepted, refused), server.world.envelopes, (SLOT, 5), strict=True):
        assert response.headers["mnemolog-command"] == envelope.id
        assert envelope.slot == slot
    assert accepted.headers["mnemolog-position"] == f"{SLOT}/0:1"
    assert refused.headers["mnemolog-position"] == "5/0:2"


def test_command_ids_are_random_unless_the_caller_sends_a_key() -> None:
    """With a key, the id depends on tenant, principal, user and key. The secret is always new."""
    server = Server()
    for headers in ({}, {}, {"idempotency-key": "k"}, {"idempotency-key": "k"}):
        server.sap("POST", "/v1/memories", json=MEMORY, headers=headers)
    first, second, third, fourth = server.world.envelopes
    assert len({first.id, second.id, third.id}) == 3
    assert uuid.UUID(first.id).version == 4
    assert third.id == fourth.id == COMMAND_ID
    assert len({envelope.secret for envelope in server.world.envelopes}) == 4
    assert {len(envelope.secret) for envelope in server.world.envelopes} == {32}


def test_guarantee_10_a_blank_key_is_refused() -> None:
    """Otherwise all writes with a blank key would count as retries of each other."""
    assert Server().sap("POST", "/v1/memories", json=MEMORY, headers={"idempotency-key": " "}).status_code == 400
    assert Server().api("POST", "memory/new/", headers={"idempotency-key": ""}).status_code == 422


@pytest.mark.parametrize(
    ("trace", "kept"),
    [
        ("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", True),
        ("00-00000000000000000000000000000000-00f067aa0ba902b7-01", False),
        ("00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01", False),
        ("ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", False),
        ("nonsense", False),
    ],
)
def test_only_a_valid_traceparent_is_passed_on(trace: str, kept: bool) -> None:
    server = Server()
    server.sap("POST", "/v1/memories", json=MEMORY, headers={"traceparent": trace})
    assert server.world.envelopes[0].trace == (trace if kept else "")


def test_a_timeout_error_includes_the_command_id_and_how_to_retry() -> None:
    world = World(late=True)
    server = Server(world)
    sap = server.sap("POST", "/v1/memories", json=MEMORY)
    api = server.api("POST", "memory/new/", headers={"idempotency-key": "k"})
    assert (sap.status_code, api.status_code) == (504, 500)
    assert world.envelopes[0].id in sap.json()["error"]["message"]
    assert "send an Idempotency-Key" in sap.json()["error"]["message"]
    assert world.envelopes[1].id in api.json()["detail"]
    assert "same Idempotency-Key" in api.json()["detail"]
    assert sap.headers["mnemolog-command"] == world.envelopes[0].id


def test_guarantee_5_unavailable_views_return_a_retryable_error() -> None:
    """A partial result is never returned."""
    server = Server(no_auth=True)
    server.world.away = True
    sap = server.send("GET", f"/v1/memories({id_in(1)})")
    api = server.send("GET", f"/api/v2/memory/{id_in(1)}/")
    assert (sap.status_code, api.status_code) == (503, 500)
    assert "try again" in sap.json()["error"]["message"]
    assert "try again" in api.json()["detail"]


# ---- positions -------------------------------------------------------------------------------------------------------


def test_guarantee_5_a_read_waits_until_the_views_reach_its_position() -> None:
    server = Server(World(reached_after=3))
    headers = {"mnemolog-position": "17/0:42"}
    assert server.sap("GET", "/v1/memories", headers=headers).status_code == 200
    assert server.world.looks == [(Position(0, 42), 17)] * 4


def test_guarantee_5_a_read_may_wait_for_several_writes() -> None:
    server = Server()
    headers = {"mnemolog-position": "17/0:42, 3/1:7"}
    body = {"agentID": "a", "invokerID": "i", "query": "dark mode"}
    assert server.sap("POST", "/v1/memories/search", json=body, headers=headers).status_code == 200
    assert server.world.looks == [(Position(0, 42), 17), (Position(1, 7), 3)]


def test_guarantee_5_a_position_not_reached_in_time_is_a_server_error() -> None:
    server = Server(World(reached_after=10**9))
    headers = {"mnemolog-position": "17/0:42"}
    assert server.sap("GET", "/v1/memories", headers=headers).status_code == 503
    assert server.api("GET", "memory/", headers=headers).status_code == 500


@pytest.mark.parametrize(
    "text", ["x", "1", "1/2", "1/2:3:4", "-1/0:0", "4096/0:1", "1/0:" + "9" * 30, "1/0:1,", "1/0:1," * 20]
)
def test_guarantee_10_a_malformed_position_is_rejected(text: str) -> None:
    """A malformed position must not be treated as already reached."""
    server = Server()
    headers = {"mnemolog-position": text}
    assert server.sap("GET", "/v1/memories", headers=headers).status_code == 400
    assert server.api("GET", "memory/", headers=headers).status_code == 422
    assert server.world.looks == []


def test_a_write_does_not_wait_for_a_position() -> None:
    """Only reads depend on the state of the views."""
    server = Server()
    assert server.sap("POST", "/v1/memories", json=MEMORY, headers={"mnemolog-position": "1/0:1"}).status_code == 201
    assert server.world.looks == []


def test_an_accepted_write_that_cannot_be_read_back_is_not_reported_as_rejected() -> None:
    """If the views fail after the write is accepted, the error says not to repeat it."""
    server = Server(no_auth=True)
    decide = server.world.answer_as_usual

    def accept_and_go(envelope: Envelope) -> Accepted | Rejected:
        server.world.away = True
        return replace(decide(envelope), repeated=True)  # Only retries read their result from the views.

    for method, path, status in (("POST", "/v1/memories", 504), ("POST", "/api/v2/memory/new/", 500)):
        server.world.away = False
        server.world.answer = accept_and_go
        body = MEMORY if path.startswith("/v1") else {}
        response = server.send(method, path, json=body)
        assert response.status_code == status
        assert f"command {server.world.envelopes[-1].id} was accepted" in response.text
        assert response.headers["mnemolog-position"]


def test_the_error_for_a_reused_key_includes_the_earlier_command_id() -> None:
    server = Server(World(answer=lambda _: Rejected(Reason.KEY_REUSED, "another body")))
    response = server.sap("POST", "/v1/memories", json=MEMORY, headers={"idempotency-key": "k"})
    assert response.status_code == 422
    assert COMMAND_ID in response.json()["error"]["message"]
