"""While the indexer is stalled, a search reports each memory whose current text it could not search."""

import uuid

import pytest

from mnemolog.projections.vectors.indexer import Indexer
from tests.support.over_http import expect, open_app
from tests.support.waiting import until

pytestmark = pytest.mark.unit
NEW_TEXT = "Allergic to peanuts"
WRITES = {
    "add": ("POST", "/memories", {"user": "ann", "text": NEW_TEXT}),
    "update": ("PATCH", "/memories/{id}", {"text": NEW_TEXT}),
    "replace by key": ("POST", "/memories", {"user": "ann", "key": "note", "text": NEW_TEXT}),
}


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("lagging"), search_wait=0.05) as opened:
        yield opened


@pytest.mark.parametrize(("method", "path", "body"), WRITES.values(), ids=WRITES)
def test_guarantee_5_a_text_that_is_not_indexed_yet_is_counted_as_missing(app, monkeypatch, method, path, body):
    send = app.connect(uuid.uuid4().hex)
    is_stalled = False
    step = Indexer.step

    async def step_unless_stalled(indexer):
        return 0 if is_stalled else await step(indexer)

    def search():
        """Return whether the new text is found, and the number of texts that were not searched."""
        hits = expect(send("POST", "/memories/search", {"user": "ann", "query": NEW_TEXT, "mode": "meaning"}))
        return any(hit["text"] == NEW_TEXT for hit in hits["items"]), hits["missing"]

    monkeypatch.setattr(Indexer, "step", step_unless_stalled)
    entry = expect(send("POST", "/memories", {"user": "ann", "key": "note", "text": "Lives in Paris"}))
    until(lambda: search() == (False, 0))

    is_stalled = True
    expect(send(method, path.format(id=entry["id"]), body))
    assert search() == (False, 1)

    is_stalled = False
    expect(send("POST", "/memories", {"user": "bob", "text": "This write wakes the indexer."}))
    until(lambda: search() == (True, 0))
