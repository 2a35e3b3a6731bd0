"""Tests for each method of DataRobot's `MemorySpace`, and behaviour common to all its routes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC
from typing import Any

import datarobot
import pytest
from datarobot.errors import ClientError, MemorySpaceDeduplicationError
from datarobot.models.memory import Event, MemorySpace, Session

from tests.support.sdk.servers import Server
from tests.support.sdk.wire import Connect, Http, known

pytestmark = pytest.mark.sdk
TEXTS = ("description", "llm_model_name", "llm_base_url", "custom_instructions")


def _public(model: type) -> set[str]:
    return {name for name, value in vars(model).items() if not name.startswith("_") and callable(getattr(model, name))}


def test_every_public_sdk_method_is_covered() -> None:
    """Fails if a newer SDK adds a method that this suite does not cover."""
    assert _public(MemorySpace) == {"create", "list", "get", "update", "delete"}
    events = {"post_event", "events", "update_event", "post_events", "update_events"}
    assert _public(Session) == {"create", "list", "get", "update", "delete"} | events
    assert _public(Event) == set()


@pytest.mark.parametrize("token_type", ["Token", "Bearer"])
def test_the_client_accepts_the_server_version_without_a_warning(
    connect: Connect, tenant: str, token_type: str
) -> None:
    """The client checks the version when it connects, and warnings are errors in this suite."""
    client = connect(tenant, token_type=token_type)
    version = client.get("version/").json()
    assert version["versionString"].startswith("2.")
    assert MemorySpace.list() == []


def test_a_wrong_token_returns_401(connect: Connect, tenant: str) -> None:
    with pytest.raises(ClientError, match="Unable to authenticate") as refused:
        connect(tenant, token="wrong")
    assert refused.value.status_code == 401


def test_a_revoked_token_is_rejected_immediately(connect: Connect, server: Server, tenant: str) -> None:
    """Revocation also applies to clients that are already connected."""
    connect(tenant)
    assert MemorySpace.list() == []
    (mine,) = [row for row in server.operate("tokens", "list") if row["tenant"] == tenant]
    server.operate("tokens", "revoke", mine["id"])
    with pytest.raises(ClientError) as refused:
        MemorySpace.list()
    assert refused.value.status_code == 401


def test_a_space_created_without_arguments_has_no_fields_set(connect: Connect, tenant: str) -> None:
    connect(tenant, "ann")
    made = MemorySpace.create()
    assert (made.user_id, made.tenant_id) == ("ann", tenant)
    assert [getattr(made, name) for name in (*TEXTS, "deduplication_key")] == [None] * 5
    assert made.created_at is not None
    assert made.created_at.tzinfo is not None
    assert made.created_at.utcoffset() == UTC.utcoffset(None)
    assert vars(MemorySpace.get(known(made.id))) == vars(made)


def test_every_field_of_a_space_is_kept_changed_and_cleared(connect: Connect, tenant: str) -> None:
    """None clears a field, but an empty string is a value."""
    connect(tenant)
    given = {
        "description": "ü" * 1_000,
        "llm_model_name": "m" * 200,
        "llm_base_url": "https://llm.example.com/" + "x" * 2_000,
        "custom_instructions": "Say 'hello'\n" + "i" * 9_988,
        "deduplication_key": "k" * 72,
    }
    made = MemorySpace.create(**given)
    assert {name: getattr(MemorySpace.get(known(made.id)), name) for name in given} == given
    made.update()
    made.update(custom_instructions="new")
    assert [getattr(made, name) for name in TEXTS] == [*[given[name] for name in TEXTS[:3]], "new"]
    made.update(description="", llm_model_name="", custom_instructions="")
    assert (made.description, made.llm_model_name, made.custom_instructions) == ("", "", "")
    made.update(**dict.fromkeys(TEXTS))
    found = MemorySpace.get(known(made.id))
    assert [getattr(found, name) for name in TEXTS] == [None] * 4
    assert found.deduplication_key == "k" * 72
    assert found.created_at == made.created_at


@pytest.mark.parametrize(
    "bad",
    [
        {"description": "x" * 1_001},
        {"llm_model_name": "x" * 201},
        {"custom_instructions": "x" * 10_001},
        {"llm_base_url": ""},
        {"llm_base_url": "no url"},
        {"llm_base_url": "https://x.example.com/" + "x" * 2_083},
        {"deduplication_key": ""},
        {"deduplication_key": "x" * 73},
    ],
)
def test_a_field_beyond_its_limit_is_refused(connect: Connect, tenant: str, bad: dict[str, str]) -> None:
    """A rejected update does not change its valid fields either."""
    connect(tenant)
    with pytest.raises(ClientError) as refused:
        MemorySpace.create(**bad)
    assert refused.value.status_code == 422
    assert MemorySpace.list() == []
    if "deduplication_key" not in bad:
        made = MemorySpace.create(description="before")
        with pytest.raises(ClientError) as refused:
            made.update(**({"description": "after", "llm_model_name": "other"} | bad))
        assert refused.value.status_code == 422
        assert vars(MemorySpace.get(known(made.id))) == vars(made)


def test_spaces_are_listed_in_order_and_by_key(connect: Connect, tenant: str) -> None:
    connect(tenant)
    kept = [MemorySpace.create(deduplication_key=f"key {n}%_'").id for n in range(7)]
    assert [s.id for s in MemorySpace.list()] == kept
    assert [s.id for offset in (0, 3, 6, 9) for s in MemorySpace.list(offset=offset, limit=3)] == kept
    assert [s.id for s in MemorySpace.list(deduplication_key="key 3%_'")] == [kept[3]]
    for other in ("key 3", "KEY 3%_'", "%", "key _%_'"):
        assert MemorySpace.list(deduplication_key=other) == []


def test_a_duplicate_key_error_identifies_the_existing_space(connect: Connect, tenant: str) -> None:
    """The SDK's error has the key, the id and the URL. Keys are scoped to a user, and None never collides."""
    connect(tenant)
    first = MemorySpace.create(deduplication_key="K1")
    MemorySpace.create()
    MemorySpace.create()
    with pytest.raises(MemorySpaceDeduplicationError) as taken:
        MemorySpace.create(deduplication_key="K1", description="another")
    error = taken.value
    assert (error.status_code, error.deduplication_key) == (409, "K1")
    assert error.existing_memory_space_id == first.id
    assert error.existing_memory_space_url == f"/memory/{first.id}/"
    assert MemorySpace.get(known(error.existing_memory_space_id)).description is None
    connect(tenant, "bob")
    assert MemorySpace.create(deduplication_key="K1").id != first.id


def test_concurrent_creates_with_the_same_key_produce_one_space(connect: Connect, tenant: str) -> None:
    connect(tenant)

    def create(number: int) -> tuple[str, str | None]:
        try:
            return "made", MemorySpace.create(deduplication_key="race", description=str(number)).id
        except MemorySpaceDeduplicationError as taken:
            return "adopted", taken.existing_memory_space_id

    with ThreadPoolExecutor(8) as pool:
        found = list(pool.map(create, range(8)))
    assert sorted(how for how, _ in found) == ["adopted"] * 7 + ["made"]
    assert len({identifier for _, identifier in found}) == 1
    assert [s.id for s in MemorySpace.list()] == [found[0][1]]


def test_deleting_a_space_hides_its_contents_and_frees_its_key(connect: Connect, tenant: str) -> None:
    connect(tenant)
    made = MemorySpace.create(deduplication_key="free me")
    session = Session.create(known(made.id), ["ann"])
    session.post_event({"content": "hello"}, {"type": "user", "id": "ann"})
    made.delete()
    assert MemorySpace.list() == MemorySpace.list(deduplication_key="free me") == []
    calls: list[Any] = [
        lambda: MemorySpace.get(known(made.id)),
        lambda: made.update(description="x"),
        made.delete,
        lambda: Session.list(known(made.id)),
        lambda: Session.create(known(made.id), ["ann"]),
        lambda: Session.get(known(made.id), known(session.id)),
        lambda: session.update(description="x"),
        session.delete,
        session.events,
        lambda: session.post_event({"content": "x"}, {"type": "user", "id": "ann"}),
        lambda: session.update_event(0, body={"content": "x"}),
    ]
    for call in calls:
        with pytest.raises(ClientError) as gone:
            call()
        assert gone.value.status_code == 404
    assert MemorySpace.create(deduplication_key="free me").id != made.id


@pytest.mark.parametrize(
    "identifier", ["nothing", "x" * 3_000, "größe", "new", "..%2f", "deadbeef-cafe-babe-feed-cafebabe0000"]
)
def test_an_unknown_space_returns_404_for_any_id_format(connect: Connect, tenant: str, identifier: str) -> None:
    connect(tenant)
    for call in (MemorySpace.get, Session.list, lambda space: Session.get(space, identifier)):
        with pytest.raises(ClientError) as missing:
            call(identifier)
        assert missing.value.status_code in {404, 405}


@pytest.mark.parametrize("query", ["limit=0", "limit=101", "limit=-1", "limit=x", "limit=", "offset=-1", "offset=1.5"])
def test_out_of_range_paging_parameters_return_422(v2: Http, query: str) -> None:
    """`limit` is 1 to 100, `offset` 0 or more."""
    answer = v2.get(f"/memory/?{query}")
    assert answer.status_code == 422
    assert answer.json()["detail"][0]["loc"] == ["query", query.partition("=")[0]]


def test_a_list_reports_offset_limit_and_total(v2: Http) -> None:
    """The ORM relies on `total`. By default, a page holds the first 100 items."""
    for _ in range(3):
        v2.post("/memory/new/")
    whole = v2.get("/memory/").json()
    assert {name: whole[name] for name in ("offset", "limit", "total")} == {"offset": 0, "limit": 100, "total": 3}
    part = v2.get("/memory/?offset=2&limit=2").json()
    assert (part["items"], part["offset"], part["limit"], part["total"]) == (whole["items"][2:], 2, 2, 3)


def test_the_client_is_configured_by_two_environment_variables(
    connect: Connect, tenant: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = connect(tenant)
    monkeypatch.setenv("DATAROBOT_ENDPOINT", client.endpoint)
    monkeypatch.setenv("DATAROBOT_API_TOKEN", client.token)
    connect(tenant, token=None, endpoint=None)
    assert datarobot.client.get_client().token == client.token
    assert MemorySpace.create().tenant_id == tenant
