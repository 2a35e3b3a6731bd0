"""The lists that a client returns can be used as a route's response or a model's field."""

import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient
from pydantic import TypeAdapter

from mnemolog import Memory
from mnemolog.client import Entry, GivenItems, Hits, MessageHits, Page

pytestmark = pytest.mark.unit
TEXT = "Ann drinks tea."


@pytest.fixture(scope="module")
def results():
    with Memory(":memory:", model="hashing") as memory:
        for text in (TEXT, "Ann rides a bike."):
            memory.add(text, user="ann")
        memory.conversation("monday", user="ann").add("user", TEXT)
        answer = memory.conversation("friday", user="ann").begin_turn("Does Ann drink tea?").finish("She does.")
        yield {
            Page: memory.list(user="ann", limit=1),
            Page[Entry]: memory.list(user="ann", limit=1),
            Hits: memory.search("drinks tea", user="ann"),
            MessageHits: memory.search_messages("drinks tea", user="ann"),
            GivenItems: memory.given(answer.id),
        }


@pytest.mark.parametrize("kind", [Page, Page[Entry], Hits, MessageHits, GivenItems], ids=str)
def test_result_lists_can_be_returned_from_a_fastapi_route(results, kind):
    app = FastAPI()
    app.get("/", response_model=kind)(lambda: results[kind])
    with TestClient(app) as http:
        assert TEXT in http.get("/").text
        assert len(http.get("/").json()) == len(results[kind])
        response = http.get("/openapi.json").json()["paths"]["/"]["get"]["responses"]["200"]
    assert response["content"]["application/json"]["schema"]["type"] == "array"


def test_a_page_keeps_its_cursor_through_pydantic_validation_and_round_trips_as_json(results):
    adapter, page = TypeAdapter(Page[Entry]), results[Page]
    assert adapter.validate_python(page).next == page.next is not None
    again = adapter.validate_json(adapter.dump_json(page))
    assert (type(again), again) == (Page, page)
