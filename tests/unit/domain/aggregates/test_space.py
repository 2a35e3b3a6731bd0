"""Decisions about spaces: ownership, deduplication keys and hiding."""

from __future__ import annotations

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.space import SpaceCreated, SpaceDeleted, SpaceErased, SpaceUpdated
from mnemolog.domain.aggregates.state import Ended
from mnemolog.domain.values.ids import slot_in, slot_of
from mnemolog.domain.values.outcomes import Reason, Rejected
from tests.support.given import given
from tests.support.sample_commands import create_space, delete_space, erase_range, update_space

pytestmark = pytest.mark.unit


def test_a_space_is_created_in_the_slot_of_its_key() -> None:
    """The slot depends on tenant, user and key, so one writer decides the key and retries reach the same slot."""
    story = given(create_space(deduplication_key="K", description="d"))
    story.then(SpaceCreated(user="u1", description="d", deduplication_key="K"))
    assert slot_in(story.id("space")) == story.facts[0].slot == slot_of("acme", "u1", "K")


def test_a_space_without_a_key_gets_its_slot_from_the_command_id() -> None:
    """A retry has the same command id, so it is routed to the same slot."""
    story = given().when(create_space(), key="a")
    assert story.facts[0].slot == slot_of("acme", "u1", "a-")


def test_a_key_is_unique_among_the_live_spaces_of_a_user() -> None:
    story = given(create_space(deduplication_key="K"))
    first = story.id("space")
    story.when(create_space(deduplication_key="K")).refused(Reason.KEY_TAKEN)
    assert isinstance(story.result, Rejected)
    assert story.result.existing == first
    story.when(create_space("u2", deduplication_key="K")).then(SpaceCreated)
    story.when(create_space(deduplication_key="K"), tenant="other").then(SpaceCreated)
    story.when(delete_space(first)).then(SpaceDeleted)
    story.when(create_space(deduplication_key="K")).then(SpaceCreated)


def test_erasing_a_space_does_not_free_a_key_that_another_space_has_taken() -> None:
    story = given(create_space(deduplication_key="K"))
    first = story.id("space")
    story.when(delete_space(first)).when(create_space(deduplication_key="K")).then(SpaceCreated)
    second = story.id("space")
    story.when(erase_range("space", first), by="worker/eraser").then(SpaceErased)
    assert story.body(f"acme/space/{first}") == Ended()
    story.when(create_space(deduplication_key="K")).refused(Reason.KEY_TAKEN)
    assert story.result.existing == second  # type: ignore[union-attr]


@pytest.mark.parametrize(("user", "tenant"), [("u2", "acme"), ("u1", "evil")])
def test_guarantee_8_another_users_or_tenants_space_is_not_found(user: str, tenant: str) -> None:
    story = given(create_space())
    space = story.id("space")
    nobody = given().when(update_space(space, description="x")).result
    for command in (update_space(space, user, description="x"), delete_space(space, user)):
        story.when(command, tenant=tenant).refused(Reason.NOT_FOUND)
        assert story.result == nobody


def test_an_update_fact_contains_only_the_given_fields() -> None:
    story = given(create_space(description="d", custom_instructions="i"))
    story.when(lambda s: update_space(s.id("space"), description=None)).then(SpaceUpdated(description=None))
    assert story.facts[0].payload.model_fields_set == {"description"}


def test_a_hidden_space_can_only_be_erased() -> None:
    story = given(create_space())
    space = story.id("space")
    story.when(erase_range("space", space), by="worker/eraser").refused(Reason.NOT_HIDDEN)
    story.when(delete_space(space)).then(SpaceDeleted)
    story.when(update_space(space, description="x")).refused(Reason.NOT_FOUND)
    story.when(delete_space(space)).refused(Reason.NOT_FOUND)
    story.when(erase_range("space", space), by="worker/eraser").then(SpaceErased)
    story.when(erase_range("space", space), by="worker/eraser").refused(Reason.NOT_FOUND)


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"description": "x" * 1_001},
        {"llm_model_name": "x" * 201},
        {"llm_base_url": "ftp://x"},
        {"llm_base_url": "http://"},
        {"llm_base_url": "http\u017f://x"},
        {"llm_base_url": "https://x/" + "y" * 2_083},
        {"custom_instructions": "x" * 10_001},
        {"deduplication_key": "k"},
        {"color": "red"},
    ],
    ids=lambda fields: next(iter(fields), "nothing"),
)
def test_guarantee_10_an_empty_or_invalid_update_is_rejected(fields: dict[str, str]) -> None:
    with pytest.raises(ValidationError):
        update_space("s", **fields)


@pytest.mark.parametrize("url", ["HTTPS://h.x/y", "Http://H.X"])
def test_a_url_scheme_is_case_insensitive(url: str) -> None:
    """Schemes are case-insensitive (RFC 3986 §3.1). The URL is stored as written."""
    given().when(create_space(llm_base_url=url)).then(SpaceCreated(user="u1", llm_base_url=url))


@pytest.mark.parametrize("key", ["", "k" * 73])
def test_guarantee_10_a_deduplication_key_has_1_to_72_characters(key: str) -> None:
    with pytest.raises(ValidationError):
        create_space(deduplication_key=key)
