"""Conditions are applied before rows are read, so the rows read do not grow with the number of texts."""

import asyncio
from datetime import UTC, datetime

import pytest

from mnemolog.domain.aggregates.undo import mark_abandonment, name_reversal
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.search import MessageQuestion, SearchQuestion
from mnemolog.domain.ports.storage import Point
from mnemolog.domain.values.condition_parser import parse
from mnemolog.domain.values.times import DAY, from_datetime
from mnemolog.domain.values.view_ops import Put, Rank
from mnemolog.projections.views import keys
from tests.support.doubles.store import MemoryStore
from tests.support.message_histories import ANN, History

pytestmark = pytest.mark.unit
NOW = datetime(2026, 3, 20, 12, tzinfo=UTC)
TODAY = from_datetime(NOW)
SIZES = (150, 600)
SHOP = canonical_json.text({"project": "shop"})


class CountedHistory(History):
    """A history that also holds memories and counts the rows read from the store."""

    def __init__(self, run, kind):
        super().__init__(run, kind)
        self.row_count = 0
        for name in ("rows", "page"):
            setattr(self.store, name, self._count_rows(getattr(self.store, name)))
        self.store.count = self._count_index

    async def _count_index(self, partition, index):
        return len(await MemoryStore.page(self.store, partition, index))

    def _count_rows(self, read):
        async def read_counted(*arguments, **options):
            rows = await read(*arguments, **options)
            self.row_count += len(rows)
            return rows

        return read_counted

    def remember(self, text, days_ago=400, **fields):
        identifier, time = f"memory-{self.offset:05}", TODAY - int(days_ago * DAY)
        key = keys.memory(ANN.tenant, identifier)
        row = {"id": identifier, "agent": ANN.agent, "invoker": ANN.invoker, "content": text, "text_version": 0}
        row |= {"created": TODAY, "updated": TODAY, "known": time, **fields}
        self.write(Put(key, row), Rank(key, "changed", keys.index("changed", *ANN), self.offset))
        self.run(self.index.apply(0, [Point(identifier, 0, ANN, self.model.embed([text])[0])], [], self.offset))
        return identifier

    def set_withdrawn(self, row_keys, undo, *, withdrawn=True):
        index = keys.undone(ANN.tenant, undo)
        self.write(
            *(Put(key, {"withdrawn": withdrawn, "undo": undo}) for key in row_keys),
            *(Rank(key, f"undo/{undo}", index, self.offset) for key in row_keys),
        )

    def recall(self, text, **options):
        question = MessageQuestion(text, for_prompt=True, now=NOW, **options)
        memories, messages = self.run(self.search.find_both(ANN, question))
        return [hit.memory for hit in memories.hits] + [hit.message for hit in messages.hits]

    def recall_texts(self, text, **options):
        return sorted(row["content"] for row in self.recall(text, **options))


@pytest.fixture(params=["attached", "indexed"])
def make_history(request):
    with asyncio.Runner() as runner:
        yield lambda: CountedHistory(runner.run, request.param)


def fill_days(history, size):
    for number in range(size):
        history.remember(f"note number{number}", days_ago=30 + number)
    history.remember("The dentist is on March 19th")
    history.remember("Bought a kite", days_ago=1)


def ask_about_yesterday(history, size):
    fill_days(history, size)
    history.say("It is windy", said=TODAY - DAY)
    expected = ["Bought a kite", "It is windy", "The dentist is on March 19th"]
    return lambda: history.recall_texts("What did we discuss on March 19th?"), expected


def ask_since(history, size):
    fill_days(history, size)
    return lambda: history.recall_texts("a note", since=TODAY - 2 * DAY), ["Bought a kite"]


def ask_among_equal_memories(history, size):
    history.remember("Likes green tea")
    newest = [history.remember(("likes tea", "Likes  tea")[number % 2], size - number) for number in range(size)][-1]
    return lambda: [row["id"] for row in history.recall("tea")], [newest, "memory-00000"]


def ask_among_retired_memories(history, size):
    for number in range(size):
        history.remember(f"green tea {number}", retired="undone")
    history.remember("black tea is much too bitter")

    def search():
        answer = history.run(history.search.find(ANN, SearchQuestion("green tea", "meaning")))
        return [hit.memory["content"] for hit in answer.hits]

    return search, ["black tea is much too bitter"]


def ask_with_where(history, size):
    history.say("the invoice of the shop is late", metadata=SHOP)
    for number in range(size):
        metadata = {"project": "blog", "tool_call": "x" * 1_000} if number % 2 else None
        history.say(f"invoice {number % 50}", metadata=metadata and canonical_json.text(metadata))
    history.find("invoice")
    where = parse({"project": "shop"})
    return lambda: history.recall_texts("invoice", where=where, threshold=0), ["the invoice of the shop is late"]


def ask_after_a_large_undo(history, size, undo="undo"):
    history.say("the invoice of the shop is late")
    history.set_withdrawn([history.say(f"{('invoice', 'shop')[n % 2]} {n}") for n in range(size)], undo)
    history.find("shop")
    return lambda: history.recall_texts("invoice", threshold=0), ["the invoice of the shop is late"]


def ask_after_a_large_edit(history, size):
    return ask_after_a_large_undo(history, size, mark_abandonment("an edit of the first question"))


def test_a_search_reads_only_as_many_duplicates_as_it_counts(make_history):
    """At most 500 duplicates are counted, and each one's row must be read to check that it qualifies."""
    history = make_history()
    for _ in range(SIZES[-1]):
        history.say("send the invoice")
    history.find("shop")
    history.recall("load the indexes")

    history.row_count = 0
    assert history.recall_texts("invoice", threshold=0) == ["send the invoice"]
    assert history.row_count < 500 + 30 < SIZES[-1]


@pytest.mark.parametrize(
    "prepare",
    [
        ask_about_yesterday,
        ask_since,
        ask_among_equal_memories,
        ask_among_retired_memories,
        ask_with_where,
        ask_after_a_large_undo,
        ask_after_a_large_edit,
    ],
)
def test_a_more_selective_condition_does_not_increase_the_rows_read(make_history, prepare):
    row_counts = []
    for size in SIZES:
        history = make_history()
        search, expected = prepare(history, size)
        history.recall("load the indexes")
        history.row_count = 0
        assert search() == expected
        row_counts.append(history.row_count)
    assert row_counts[1] <= row_counts[0] < 30


def test_a_strong_match_is_recalled_even_outside_the_requested_period(make_history):
    history = make_history()
    fill_days(history, 150)
    history.remember("We did discuss yesterday what did matter")
    expected = ["Bought a kite", "We did discuss yesterday what did matter"]
    assert set(expected) <= set(history.recall_texts("What did we discuss yesterday?"))


def test_an_older_copy_replaces_one_that_has_expired_or_is_outside_the_period(make_history):
    history = make_history()
    yesterday = history.remember("Bought a kite", days_ago=1)
    today = history.remember("Bought a kite", days_ago=0.1)
    assert [row["id"] for row in history.recall("What did we discuss yesterday?")] == [yesterday]
    history.remember("Bought a kite", days_ago=0, expires=1)
    assert [row["id"] for row in history.recall("kite")] == [today]


def test_a_condition_on_a_long_metadata_value_falls_back_to_reading_the_row(make_history):
    history = make_history()
    history.say("first invoice", metadata=canonical_json.text({"call": {"name": "pay", "text": "x" * 1_000}}))
    history.say("second invoice", metadata=canonical_json.text({"call": {"name": "void", "text": "x" * 1_000}}))
    history.fill()
    for where in ({"call.name": "pay"}, {"$or": [{"call": {"name": "pay"}}, {"project": "shop"}]}):
        history.restart()
        assert history.recall_texts("invoice", where=parse(where), threshold=0) == ["first invoice"]


def test_repeating_a_filtered_search_finds_newly_added_messages(make_history):
    history, where = make_history(), parse({"project": "shop"})
    history.say("first invoice", metadata=SHOP)
    assert history.recall_texts("invoice", where=where, threshold=0) == ["first invoice"]
    history.say("second invoice")
    history.say("third invoice", metadata=SHOP)
    assert history.recall_texts("invoice", where=where, threshold=0) == ["first invoice", "third invoice"]


@pytest.mark.parametrize(("returning", "most_searches"), [(0, 1), (59, 1), (30, 10)])
def test_messages_restored_by_undoing_their_edit_are_found_again(make_history, returning, most_searches):
    history = make_history()
    row_keys = [history.say(f"invoice {number}") for number in range(60)]
    history.set_withdrawn(row_keys, mark_abandonment("an edit of the first question"))
    assert history.recall_texts("invoice", threshold=0) == []

    history.set_withdrawn([row_keys[returning]], "undo of the edit", withdrawn=False)
    found = [history.recall_texts("invoice", threshold=0) for _ in range(most_searches)]
    assert found[-1] == [f"invoice {returning}"]


def test_reinstated_messages_are_found_immediately_even_after_a_stepwise_reversal(make_history):
    history = make_history()
    row_keys = [history.say(f"invoice {number}") for number in range(100)]
    history.set_withdrawn(row_keys, "undo")
    for count in range(3):
        assert history.recall_texts("invoice", threshold=0) == [f"invoice {number}" for number in range(count)]
        history.set_withdrawn([row_keys[count]], name_reversal(ANN.tenant, "undo"), withdrawn=False)
