"""`/api/v2` accepts what the DataRobot SDKs send, and returns what they expect."""

from __future__ import annotations

from typing import Any

import pytest

from mnemolog.domain.ports.queries import SessionFilter
from mnemolog.domain.values.outcomes import Reason, Rejected
from tests.support.datarobot_calls import DEFAULT, SESSION, SPACE, detail, session_of, space_of
from tests.support.gateway_fakes import Server, World, id_in

pytestmark = pytest.mark.unit


# ---- spaces ----------------------------------------------------------------------------------------------------------


def test_the_reported_api_version_is_accepted_by_every_client() -> None:
    """Clients check the version first. 2.49 avoids warnings from both SDK versions."""
    assert Server().api("GET", "version/").json()["versionString"] == "2.49.0"


def test_a_space_can_be_created_without_a_body() -> None:
    response = Server().api("POST", "memory/new/")
    assert response.status_code == 201
    body = response.json()
    identifier = body.pop("memorySpaceId")
    assert len(identifier) == 36
    assert body == {
        "userId": "ada",
        "tenantId": "acme",
        "description": None,
        "llmModelName": None,
        "llmBaseUrl": None,
        "customInstructions": None,
        "createdAt": "2025-11-18T12:26:40.000000Z",
        "deduplicationKey": None,
    }


def test_a_space_is_created_updated_listed_and_deleted() -> None:
    server = Server()
    full = {"description": "d", "llmModelName": "m", "llmBaseUrl": "http://x/y", "customInstructions": "c"}
    created = server.api("POST", "memory/new/", json={**full, "deduplicationKey": "K1", "x": 1})
    path = f"memory/{created.json()['memorySpaceId']}/"
    changed = server.api("PATCH", path, json={"description": None, "customInstructions": ""})
    assert changed.status_code == 200
    assert changed.json() == {**created.json(), "description": None, "customInstructions": ""}
    sent = len(server.world.envelopes)
    assert server.api("PATCH", path, json={"deduplicationKey": "K2"}).json() == changed.json()
    assert server.api("PATCH", path).json() == changed.json()
    assert len(server.world.envelopes) == sent
    assert server.api("GET", "memory/?deduplicationKey=K1").json() == {
        "items": [changed.json()],
        "offset": 0,
        "limit": 100,
        "total": 1,
    }
    assert server.api("DELETE", path).status_code == 204
    assert server.api("GET", path).status_code == 404
    assert detail(server.api("DELETE", path))


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("description", "x" * 1_001),
        ("llmModelName", "x" * 201),
        ("customInstructions", "x" * 10_001),
        ("deduplicationKey", ""),
        ("deduplicationKey", "x" * 73),
        ("llmBaseUrl", ""),
        ("llmBaseUrl", "ftp://x"),
        ("llmBaseUrl", "http://" + "x" * 2_083),
        ("description", 7),
        ("llmModelName", ["x"]),
    ],
)
def test_a_space_field_beyond_its_limit_returns_422(field: str, value: Any) -> None:
    server = Server()
    response = server.api("POST", "memory/new/", json={field: value})
    assert response.status_code == 422
    assert detail(response)[0]["loc"] == ["body", field]
    assert set(detail(response)[0]) == {"type", "loc", "msg"}
    assert server.world.envelopes == []


@pytest.mark.parametrize(
    "query", ["limit=0", "limit=101", "limit=x", "offset=-1", "limit=", "offset=1e3", "offset=%FF"]
)
def test_a_page_out_of_range_returns_422(query: str) -> None:
    server = Server()
    assert server.api("GET", f"memory/?{query}").status_code == 422
    assert server.api("GET", f"{space_of(server)}sessions/?{query}").status_code == 422
    assert server.api("GET", f"{session_of(server)}events/?{query}").status_code == 422


@pytest.mark.parametrize("name", ["MemorySpace", "Session"])
@pytest.mark.parametrize("existing", [id_in(9), None])
def test_a_conflict_on_a_taken_key_returns_the_existing_id(name: str, existing: str | None) -> None:
    """The SDK reads exactly these field names, and another client reads `Location`."""
    server = Server()
    path, url = "memory/new/", f"/memory/{existing}/"
    body: dict[str, Any] = {"deduplicationKey": "K1"}
    if name == "Session":
        path = space_of(server) + "sessions/"
        url = f"/{path}{existing}/"
        body |= {"participants": ["ada"], "lifecycleStrategies": []}
    server.world.answer = lambda _: Rejected(Reason.KEY_TAKEN, "taken", existing)
    response = server.api("POST", path, json=body)
    assert response.status_code == 409
    assert response.json() == {
        "detail": "taken",
        "errorName": f"{name}DeduplicationConflict",
        "deduplicationKey": "K1",
        f"existing{name}Id": existing,
        f"existing{name}Url": url if existing else None,
    }
    assert response.headers.get("location") == (url if existing else None)


# ---- sessions --------------------------------------------------------------------------------------------------------


def test_a_session_is_created_updated_listed_and_deleted() -> None:
    server = Server()
    path = space_of(server) + "sessions/"
    metadata = {"OrderID": None, "z": {"URLValue": [None, "ü"]}, "a": 1}
    strategy = {
        "type": "extract_memories",
        "trigger": {"eventCount": 3},
        "opts": {"softDelete": False, "metadata": {"aKey": 1}},
    }
    body = {"participants": ["ada"], "lifecycleStrategies": [strategy], "metadata": metadata, "x": 1}
    created = server.api("POST", path, json=body)
    session = created.json()
    assert created.status_code == 201
    assert (session["metadata"], session["lifecycleStrategies"], session["version"]) == (metadata, [strategy], 1)
    assert list(session["metadata"]) == list(metadata)
    own = f"{path}{session['id']}/"
    changed = server.api("PATCH", own, json={"metadata": None, "description": "d"}, headers={"if-match": '"1"'})
    assert changed.json() == {**session, "metadata": None, "description": "d", "version": 2}
    assert server.api("GET", own).json() == changed.json()
    assert server.api("GET", path).json()["items"] == [changed.json()]
    assert server.api("DELETE", own).status_code == 204
    assert server.api("GET", own).status_code == 404


@pytest.mark.parametrize(
    ("header", "version"), [('"3"', 3), ("3", 3), ('W/"3"', 3), (" 3 ", 3), ("*", None), (None, None)]
)
def test_the_if_match_header_is_accepted_with_or_without_quotes(header: str | None, version: int | None) -> None:
    """One SDK quotes `If-Match` and another does not. A third omits it, in which case the last writer wins."""
    server = Server(World(answer=lambda _: Rejected(Reason.VERSION_MISMATCH, "Session version mismatch: …")))
    headers = {} if header is None else {"if-match": header}
    response = server.api("PATCH", f"memory/{SPACE}/sessions/{SESSION}/", json={"description": "d"}, headers=headers)
    assert response.status_code == 409
    assert detail(response).startswith("Session version mismatch")
    assert server.world.envelopes[0].command.target.version == version  # type: ignore[attr-defined]


@pytest.mark.parametrize("header", ["abc", '"3', "-1", "", "1.0", "9" * 30, '"1", "2"'])
def test_a_malformed_if_match_header_returns_422(header: str) -> None:
    """Ignoring the header could overwrite another writer's change."""
    server = Server()
    path = session_of(server)
    sent = len(server.world.envelopes)
    assert server.api("PATCH", path, json={"description": "d"}, headers={"if-match": header}).status_code == 422
    assert len(server.world.envelopes) == sent


def test_a_patch_without_known_fields_changes_nothing() -> None:
    server = Server()
    path = session_of(server)
    sent = len(server.world.envelopes)
    requests: tuple[dict[str, Any], ...] = ({"json": {"x": 1}}, {"json": {}}, {})
    for request in requests:
        response = server.api("PATCH", path, **request)
        assert (response.status_code, response.json()["version"]) == (200, 1)
    assert len(server.world.envelopes) == sent
    assert server.api("PATCH", f"memory/{SPACE}/sessions/{SESSION}/", json={}).status_code == 404


@pytest.mark.parametrize(
    ("change", "loc"),
    [
        ({"participants": []}, ["participants"]),
        ({"participants": ["a", "b"]}, ["participants"]),
        ({"participants": [" "]}, ["participants", 0]),
        ({"participants": "ada"}, ["participants"]),
        ({"description": "x" * 1_001}, ["description"]),
        ({"metadata": []}, ["metadata"]),
        ({"lifecycleStrategies": [DEFAULT] * 6}, ["lifecycleStrategies"]),
        ({"lifecycleStrategies": [{"type": "x", "trigger": {"ttl": 1}}]}, ["lifecycleStrategies", 0, "type"]),
        ({"lifecycleStrategies": [{"type": "soft_delete"}]}, ["lifecycleStrategies", 0, "trigger"]),
        ({"lifecycleStrategies": [7]}, ["lifecycleStrategies", 0]),
    ],
)
def test_an_invalid_session_field_returns_422_with_its_location(change: dict[str, Any], loc: list[Any]) -> None:
    server = Server()
    body = {"participants": ["ada"], "lifecycleStrategies": [], **change}
    response = server.api("POST", f"memory/{SPACE}/sessions/", json=body)
    assert response.status_code == 422
    assert detail(response)[0]["loc"] == ["body", *loc]
    assert server.world.envelopes == []


def test_a_sessions_strategy_list_cannot_be_emptied() -> None:
    server = Server()
    assert server.api("PATCH", session_of(server), json={"lifecycleStrategies": []}).status_code == 422


@pytest.mark.parametrize(
    ("query", "wanted"),
    [
        ("", SessionFilter()),
        ("description=", SessionFilter()),
        ("description=abc", SessionFilter(description="abc")),
        ("participants=a&participants=b%20c", SessionFilter(("a", "b c"))),
        ("deduplicationKey=K", SessionFilter(deduplication_key="K")),
    ],
)
def test_session_filters_are_passed_to_the_query(query: str, wanted: SessionFilter) -> None:
    server = Server()
    assert server.api("GET", f"{space_of(server)}sessions/?{query}").status_code == 200
    assert server.world.filters == [wanted]


def test_a_description_filter_that_is_too_short_returns_422() -> None:
    server = Server()
    assert server.api("GET", f"{space_of(server)}sessions/?description=ab").status_code == 422


@pytest.mark.parametrize("method", ["GET", "PATCH", "DELETE"])
@pytest.mark.parametrize(
    "path",
    [
        f"memory/{SPACE}/",
        "memory/nonsense/",
        "memory/%FF/",
        f"memory/{SPACE}/sessions/{SESSION}/",
        f"memory/{SPACE}/sessions/{id_in(4)}/",
        f"memory/x/sessions/{'y' * 300}/",
    ],
)
def test_a_missing_or_malformed_id_returns_404(method: str, path: str) -> None:
    response = Server().api(method, path, **({"json": {"description": "d"}} if method == "PATCH" else {}))
    assert response.status_code == 404
    assert isinstance(detail(response), str)
