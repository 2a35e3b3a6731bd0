"""Erasures and operators find out how far the inbox has been forwarded, and who sent a rejected record."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import GroupLoadInProgressError, KafkaError
from aiokafka.structs import OffsetAndMetadata

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import COMMANDS, INBOX
from mnemolog.workers.inbox import arrivals, offsets, senders
from mnemolog.workers.inbox.senders import Letter
from tests.support.publishing import inbox_event
from tests.support.store_story import story

pytestmark = pytest.mark.unit


@pytest.fixture
def admin(monkeypatch):
    """Return an admin client for an inbox with three partitions. Each pause advances a fake clock by a second."""
    sleep = AsyncMock()
    clock = SimpleNamespace(time=lambda: sleep.await_count)
    monkeypatch.setattr(offsets, "asyncio", SimpleNamespace(sleep=sleep, get_running_loop=lambda: clock))
    monkeypatch.setattr(offsets, "fetch_ranges", AsyncMock(return_value=[range(5), range(2, 2), range(1, 4)]))
    admin = AsyncMock()
    admin.list_topics.return_value = [INBOX]
    admin.describe_cluster.return_value = {"cluster_id": "first"}
    return admin


@pytest.fixture
def cluster(admin):
    return Mock(topic=str, admin=lambda: admin)


def make_commits(*positions, metadata="1000"):
    return {TopicPartition(INBOX, number): OffsetAndMetadata(at, metadata) for number, at in enumerate(positions)}


@pytest.mark.parametrize(
    ("answers", "remainder"),
    [
        ([make_commits(5, 2, 4)], {}),
        ([make_commits(3, 2, 4), make_commits(9, 9, 9)], {}),
        ([make_commits(3, 2, 4)] * 4, {0: range(3, 5)}),
        ([make_commits(5, 2, 4, metadata="")] * 4, {0: range(5), 2: range(1, 4)}),
        ([make_commits(-1, -1, -1)] * 4, {0: range(5), 2: range(1, 4)}),
        ([GroupLoadInProgressError(), make_commits(5, 2, 4)], {}),
    ],
    ids=["forwarded", "forwarded later", "stuck", "reset by an operator", "never committed", "coordinator loading"],
)
@story
async def test_guarantee_7_only_a_routers_commit_ends_the_wait_for_the_inbox(cluster, admin, answers, remainder):
    admin.list_consumer_group_offsets.side_effect = answers
    assert await offsets.find_unforwarded(cluster, 2) == remainder
    assert admin.list_consumer_group_offsets.await_count == len(answers)


@story
async def test_guarantee_7_waiting_for_a_stuck_inbox_fails_and_names_the_partitions(cluster, admin):
    admin.list_consumer_group_offsets.return_value = make_commits(4, 2, 4)
    with pytest.raises(Unavailable, match=r"not been forwarded yet, in partitions \[0\]"):
        await offsets.wait_forwarded(cluster, 2)


@story
async def test_a_missing_inbox_has_no_offsets_and_is_not_waited_for(cluster, admin, caplog):
    admin.list_consumer_group_offsets.return_value = make_commits(4)
    assert await offsets.forwarded_offsets(cluster) == {0: 4}
    admin.list_topics.return_value = [COMMANDS]
    assert await offsets.forwarded_offsets(cluster) == {}
    assert await offsets.find_unforwarded(cluster, 2) is None
    assert "erasures cannot finish" in caplog.text


@pytest.mark.parametrize(("error", "attempts"), [(KafkaError, 1), (GroupLoadInProgressError, 7)])
@story
async def test_only_a_loading_coordinator_is_retried_and_not_forever(cluster, admin, error, attempts):
    admin.list_consumer_group_offsets.side_effect = [error] * attempts
    with pytest.raises(Unavailable, match=f"committed offsets.*{error.__name__}"):
        await offsets.fetch_commits(cluster)
    assert (admin.list_consumer_group_offsets.await_count, admin.close.await_count) == (attempts, 1)


@pytest.mark.parametrize(("partition", "is_same_inbox"), [(0, True), (31, True), (0, False)])
@story
async def test_guarantee_7_use_of_the_inbox_is_noticed_in_any_partition(cluster, monkeypatch, partition, is_same_inbox):
    cluster.partitions = 32
    position = f"{await offsets.identify_inbox(cluster) if is_same_inbox else '0123abcd'}/0@5@9"
    open_log = Mock(return_value=AsyncMock())
    monkeypatch.setattr(arrivals, "KafkaLog", open_log)
    monkeypatch.setattr(
        arrivals, "read_inbox_positions", AsyncMock(side_effect=lambda _, p: position * (p == partition))
    )
    assert await arrivals.was_inbox_used(cluster) is is_same_inbox
    assert open_log.return_value.close.await_count == open_log.call_count


@pytest.fixture
def reader(monkeypatch):
    """Return the reader of an inbox that still has the offsets 5 and 6. There is no command topic."""
    records = [
        SimpleNamespace(key=b"", value=inbox_event("id", source=f"agent/{at}"), headers=[], offset=at, timestamp=9_000)
        for at in (5, 6)
    ]
    reader = AsyncMock()
    reader.read.side_effect = lambda offset, limit, **_: [one for one in records if one.offset >= offset][:limit]
    monkeypatch.setattr(senders, "PartitionReader", lambda *_: reader)
    monkeypatch.setattr(senders, "fetch_topics", AsyncMock(return_value={INBOX: SimpleNamespace(partitions=1)}))
    return reader


@story
async def test_a_dead_letter_gets_a_sender_only_from_its_own_record(cluster, reader, caplog):
    found = {Letter(f"{INBOX}@0@6", 8_000): "agent/6", Letter(f"{INBOX}@0@5", 9_000): "agent/5"}
    expired_or_missing = [Letter(f"{INBOX}@{place}", 9_000) for place in ("0@1", "0@2", "0@7", "0@8", "1@5")]
    before_recreation, foreign = Letter(f"{INBOX}@0@6", 7_999), Letter("another program's", 9_000)

    result = await senders.find_senders(cluster, [*found, *expired_or_missing, before_recreation, foreign])
    assert {letter: trace.sender.source for letter, trace in result.items()} == found
    assert [call.args[0] for call in reader.read.await_args_list] == [1, 6, 7]
    reader.close.assert_awaited_once()
    assert not caplog.text


@pytest.mark.usefixtures("reader")
@story
async def test_an_unreadable_topic_is_logged_and_does_not_hide_other_senders(cluster, caplog):
    letters = [Letter(f"{INBOX}@0@5", 9_000), Letter(f"{COMMANDS}@0@0:6", 9_000)]
    assert list(await senders.find_senders(cluster, letters)) == letters[:1]
    assert f"topic {COMMANDS} was not found" in caplog.text
