"""The iterator of `changes` always has a cursor to save."""

import asyncio

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.client import Invalid

pytestmark = pytest.mark.unit


@pytest.fixture
def memory(tmp_path):
    with Memory(tmp_path, model="hashing") as memory:
        memory.session("order", user="ann").add("paid")
        yield memory


@pytest.mark.parametrize("iterates", [True, False])
def test_a_job_that_starts_now_sees_every_later_event_once(memory, iterates):
    changes = memory.changes(after="now")
    assert not iterates or list(changes) == []
    for name in ("first", "second"):
        cursor = changes.cursor
        memory.session("order", user="ann").add(name)
        changes = memory.changes(after=cursor)
        assert [change.event.type for change in changes] == [name]


def test_the_cursor_stays_at_the_last_yielded_change_until_its_page_is_used_up(memory):
    memory.session("order", user="ann").add_many([{"type": "sent"}, {"type": "lost"}])
    changes = memory.changes(what="event-appended")
    assert changes.cursor == "start"
    assert next(changes).event.type == "paid"
    changes.close()
    assert list(changes) == []
    assert [change.event.type for change in memory.changes(after=changes.cursor)] == ["sent", "lost"]


def test_the_cursor_moves_past_the_changes_that_a_filter_skips(memory):
    changes = memory.changes(type="refund")
    assert list(changes) == []
    assert list(memory.changes(after=changes.cursor)) == []


def test_the_asynchronous_iterator_has_a_cursor_once_it_has_run(memory, tmp_path):
    async def read():
        async with AsyncMemory(tmp_path, model="hashing") as other:
            changes = other.changes(after="now")
            with pytest.raises(Invalid, match="until you iterate"):
                _ = changes.cursor
            assert [change async for change in changes] == []
            memory.session("order", user="ann").add("refund")
            later = other.changes(after=changes.cursor)
            change = await anext(later)
            await later.aclose()
            return change.event.type, later.cursor == change.cursor

    assert asyncio.run(read()) == ("refund", True)
