"""The change feed reads about as much as it returns, and its pages have a size limit."""

import asyncio
import json
import random

import pytest

from mnemolog.domain.aggregates.named_session import AddEvent, AgentEvent, EventOwner
from mnemolog.domain.aggregates.session_commands import NamedEventChange
from mnemolog.domain.ports.changes import ChangeFilter
from mnemolog.domain.values.fact_lists import of_tenant
from mnemolog.domain.values.streams import own_id
from mnemolog.service import paging
from mnemolog.service.audit import change_feed, event_types, feed_batches, newest_first
from tests.support.audit.feeds import ACME, open_feed, read_backwards, read_forwards
from tests.support.doubles.log import MemoryLog
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_event, delete_event, erase, expire, update_events

pytestmark = pytest.mark.unit


def of_type(event_type):
    return ChangeFilter("acme", event_types=frozenset({event_type}))


class CountingLog(MemoryLog):
    records_read = 0

    async def facts(self, partition, start, limit):
        records = await super().facts(partition, start, limit)
        self.records_read += len(records)
        return records


class Session:
    """A session with events of the type `order.shipped`."""

    def __init__(self, events):
        self.pipeline = Pipeline(log=CountingLog)
        self.pipeline.say(add_event(count=events))
        self.space, self.id, *_ = (own_id(record.headers["stream"]) for record in self.pipeline.facts(0))

    def update(self, sequence, **fields):
        change = NamedEventChange(named=True, sequence_id=sequence, **fields)
        self.pipeline.say(update_events(self.space, self.id, change))

    def find_latest_cursor(self):
        return asyncio.run(open_feed(self.pipeline).page(ACME, None, 1)).after

    def count_reads(self, read):
        """Return the kinds of the entries on a page, and the number of records that were read for it."""
        feed = open_feed(self.pipeline)
        self.pipeline.log.records_read = 0
        page = asyncio.run(read(feed))
        return [entry["what"] for entry in map(json.loads, page.entries)], self.pipeline.log.records_read


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda session: session.update(0, body={"seen": True}), ["event-updated"]),
        (lambda session: session.update(0, type="order.shipped"), ["event-updated"]),
        (lambda session: session.pipeline.say(delete_event(session.space, session.id, 0)), ["event-deleted"]),
    ],
    ids=["new body", "the wanted type", "deletion"],
)
def test_a_poll_by_type_does_not_read_back_to_an_old_event(change, expected):
    session = Session(100)
    cursor = session.find_latest_cursor()
    change(session)

    kinds, records_read = session.count_reads(lambda feed: feed.poll(of_type("order.shipped"), cursor, 100))
    assert kinds == expected
    assert records_read < 5


def test_a_poll_by_type_does_not_search_for_an_erased_event():
    session = Session(100)
    cursor = session.find_latest_cursor()
    session.update(0, body={"seen": True})
    session.pipeline.say(expire("session", session.id, session.pipeline.now + 1, sequences=[0]))

    kinds, records_read = session.count_reads(lambda feed: feed.poll(of_type("order.shipped"), cursor, 100))
    assert kinds == ["erased"]
    assert records_read < 10


def test_polling_for_a_second_update_of_an_old_event_reads_few_records():
    session = Session(150)
    session.update(0, body={"step": 1})
    cursor = session.find_latest_cursor()
    session.update(0, body={"step": 2})

    kinds, records_read = session.count_reads(lambda feed: feed.page(of_type("order.shipped"), cursor, 1))
    assert kinds == ["event-updated"]
    assert records_read < 20


@pytest.mark.parametrize("batch", [1, 3, 256])
def test_the_type_filter_matches_a_plain_list_for_any_batch_size(batch, monkeypatch):
    monkeypatch.setattr(change_feed, "_RECORDS_PER_READ", batch)
    monkeypatch.setattr(event_types, "_FIRST_READ_RECORDS", 1)
    session, dice = Session(4), random.Random(batch)
    types, expected = ["order.shipped"] * 4, []
    for step in range(30):
        sequence, new_type = dice.randrange(4), dice.choice([None, None, None, "refund", "void"])
        session.update(sequence, body={"step": step}, **({"type": new_type} if new_type else {}))
        if "refund" in {types[sequence], new_type}:
            expected.append(step)
        types[sequence] = new_type or types[sequence]

    feed = open_feed(session.pipeline)
    forwards = [entry for _, entry in read_forwards(feed, "start", of_type("refund"))]
    backwards = read_backwards(feed, of_type("refund"), limit=batch)
    assert expected
    for entries in (forwards, backwards[::-1]):
        assert [entry["fields"]["body"]["step"] for entry in entries] == expected


def test_appends_of_other_types_are_not_decoded(monkeypatch):
    feed = open_feed(Session(50).pipeline)
    for module in (feed_batches, event_types):
        monkeypatch.setattr(module, "decode_fact", None)
    assert read_backwards(feed, of_type("refund")) == []


def test_reading_one_streams_changes_reads_only_that_stream():
    session = Session(2)
    session.pipeline.say(add_event("other", count=50))
    own = ACME._replace(stream=session.id)
    expected = ["session-created", "event-appended", "event-appended"]

    assert session.count_reads(lambda feed: feed.poll(own, "start", 100)) == (expected, 3 + 1)  # one for the mark
    assert session.count_reads(lambda feed: feed.page(own, None, 100)) == (expected[::-1], 3 + 1)
    assert session.count_reads(lambda feed: feed.page(own._replace(tenant="other"), None, 100)) == ([], 0)


def store_large_events(partitions):
    pipeline = Pipeline(partitions)
    for number in range(12):
        event = AgentEvent(session="run", agent="bot", type="result", body={"number": number, "text": "é" * 2_000})
        pipeline.say(AddEvent(target=EventOwner(user=f"user-{number % 3}"), parts=(event,)))
    return pipeline


@pytest.mark.parametrize("partitions", [1, 4])
@pytest.mark.parametrize("page_bytes", [100, 30_000])
def test_a_page_ends_at_its_size_limit_in_both_directions(partitions, page_bytes, monkeypatch):
    monkeypatch.setattr(paging, "PAGE_BYTES", page_bytes)
    feed = open_feed(store_large_events(partitions))

    backwards = [asyncio.run(feed.page(ACME, None, 100))]
    while backwards[-1].before:
        backwards.append(asyncio.run(feed.page(ACME, backwards[-1].before, 100)))
    forwards = [asyncio.run(feed.poll(ACME, "start", 100))]
    while forwards[-1].entries:
        forwards.append(asyncio.run(feed.poll(ACME, forwards[-1].after, 100)))

    for pages in (backwards, forwards):
        entries = [json.loads(entry) for page in pages for entry in page.entries]
        events = [entry for entry in entries if entry["what"] == "event-appended"]
        assert sorted(entry["fields"]["body"]["number"] for entry in events) == list(range(12))
        for page in pages:
            size = len(b",".join(page.entries) + json.dumps(page._replace(entries=[])).encode())
            assert size <= page_bytes or len(page.entries) <= 1


def test_the_newest_page_buffers_few_large_records(monkeypatch):
    monkeypatch.setattr(newest_first, "_BUFFER_BYTES", 10_000)
    pipeline = store_large_events(1)
    feed = open_feed(pipeline)
    batches = []

    async def take(_partition, records):
        batches.append(sum(len(record.value) for record in records))
        return [newest_first.LoggedItem(record.offset, 0, record) for record in records]

    async def read_all():
        ends = await newest_first.read_view_offsets(pipeline.store, 1)
        facts = newest_first.FactList(of_tenant("acme"))
        reader = newest_first.NewestFirst(pipeline.log, pipeline.store, facts, ends, 1_000, take)
        offsets = []
        while record := await reader.peek():
            offsets.append(record.offset)
            reader.advance()
        return offsets

    offsets = asyncio.run(read_all())
    assert offsets == sorted(set(offsets), reverse=True)
    assert len(offsets) == len(read_backwards(feed)) + 3  # The feed leaves out each user's salt.
    assert max(batches) <= 10_000


@pytest.mark.parametrize("is_backwards", [False, True])
@pytest.mark.parametrize(
    "change_filter",
    [ACME, ACME._replace(for_copy=True), ACME._replace(kinds=frozenset({"memory-added"})), of_type("order.shipped")],
    ids=["all", "copy", "no match", "type"],
)
def test_little_is_decoded_before_other_requests_get_a_turn(change_filter, is_backwards, monkeypatch):
    """Large facts come first, and then small updates whose rows are large."""
    monkeypatch.setattr(feed_batches, "_BATCH_BYTES", 20_000)
    monkeypatch.setattr(event_types, "_STEP_BYTES", 20_000)
    session = Session(30)
    for fields in ({"body": {"text": "x" * 10_000}}, {"type": "refund"}):
        for sequence in range(30):
            session.update(sequence, **fields)
    feed, store, decoded = open_feed(session.pipeline), session.pipeline.store, [0]

    def count(decode, measure):
        def counting(stored, *arguments, **options):
            decoded[-1] += measure(stored)
            return decode(stored, *arguments, **options)

        return counting

    monkeypatch.setattr(feed_batches, "decode_fact", count(feed_batches.decode_fact, lambda record: len(record.value)))
    monkeypatch.setattr(store, "decode", count(store.decode, len))

    async def read_beside_another_task():
        reading = feed.page(change_filter, None, 100) if is_backwards else feed.poll(change_filter, "start", 100)
        task = asyncio.create_task(reading)
        while not task.done():
            decoded.append(0)
            await asyncio.sleep(0)
        return map(json.loads, task.result().entries)

    versions = [entry["version"] for entry in asyncio.run(read_beside_another_task()) if "event" in entry["what"]]
    assert versions == ([] if change_filter.kinds else sorted(range(1, 91), reverse=is_backwards))
    assert max(decoded) < 70_000 < sum(decoded)


def test_a_page_for_a_copy_is_small_and_says_that_more_follow(monkeypatch):
    monkeypatch.setattr(change_feed, "_COPY_PAGE_BYTES", 20_000)
    feed, for_copy = open_feed(store_large_events(1)), ACME._replace(for_copy=True)
    pages = [asyncio.run(feed.poll(for_copy, "start", 100))]
    while pages[-1].has_more:
        pages.append(asyncio.run(feed.poll(for_copy, pages[-1].after, 100)))

    entries = [json.loads(entry) for page in pages for entry in page.entries]
    assert [entry["event"]["body"]["number"] for entry in entries if "event" in entry] == list(range(12))
    assert max(len(b"".join(page.entries)) for page in pages) < 30_000


def test_an_idle_poll_reads_one_record_even_after_an_erasure():
    session = Session(50)
    session.pipeline.say(erase("session", session.id))
    cursor = asyncio.run(open_feed(session.pipeline).poll(ACME, "start", 1_000)).after
    session.pipeline.say(add_event(count=50), tenant="other")

    for change_filter in (ACME, ACME._replace(stream=session.space)):
        assert session.count_reads(lambda feed, wanted=change_filter: feed.poll(wanted, cursor, 100)) == ([], 1)

    feed = open_feed(session.pipeline)
    asyncio.run(feed.poll(ACME, cursor, 100))
    assert session.count_reads(lambda _: feed.poll(ACME, cursor, 100)) == ([], 0)  # Unchanged views need no read.
