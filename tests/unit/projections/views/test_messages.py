"""Speakers, titles and an answer's sources are stored in the message, and erased with it."""

import asyncio

import pytest

from mnemolog.domain.ports.queries import Filter
from mnemolog.projections.queries import StoreQueries
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory, add_message, delete_message

pytestmark = pytest.mark.unit


def test_answers_can_be_found_by_their_sources():
    line = Pipeline(4)
    queries = StoreQueries(line.store, 4)
    tea, rum = line.say(add_memory("tea")), line.say(add_memory("rum"))
    given = [{"id": tea, "version": 1}, {"id": rum, "version": 1}, {"id": tea, "version": 2}]
    first = line.say(add_message(given=given, name="Max"))
    second = line.say(add_message(given=given[:1], invoker="bob"))
    line.say(add_message(given=given), tenant="other")

    def answers(**wanted):
        line.project()
        return [row["id"] for row in asyncio.run(queries.messages("acme", Filter(**wanted), 0, None))]

    assert answers(given=tea) == [first, second]
    assert answers(given=rum) == answers(given=tea, invoker="ann") == [first]
    row = asyncio.run(queries.message("acme", first))
    assert (row["given"], row["name"]) == (given, "Max")
    line.say(delete_message(first))
    assert (answers(given=tea), answers(given=rum)) == ([second], [])


def test_the_newest_remaining_title_is_used():
    line = Pipeline()
    titled = [line.say(add_message(title=title)) for title in ("Draft", "Trip to Rome")]
    line.say(add_message())
    for title in ("Trip to Rome", "Draft", None):
        line.project()
        (talk,) = asyncio.run(StoreQueries(line.store).list_conversations("acme", Filter(invoker="ann"), 10))
        assert talk.title == title
        if titled:
            line.say(delete_message(titled.pop()))
