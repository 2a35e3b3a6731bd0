"""Conversations are listed newest first, without reading all of their messages."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from typing import Any

import pytest

from mnemolog.domain.ports.queries import ConversationSpan, Filter, PageEnd
from mnemolog.projections.queries import StoreQueries
from tests.support import sample_commands
from tests.support.effort import scale_examples
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


def talks_of(messages):
    groups = {}
    for row in messages:
        groups.setdefault((row["agent"], row["group"]), []).append(row)
    talks = [ConversationSpan(rows[0], rows[-1], len(rows)) for rows in groups.values()]
    return sorted(talks, key=lambda talk: (talk.last["created"], talk.last["id"]), reverse=True)


def paged(queries: StoreQueries, wanted: Filter, limit: int) -> list[ConversationSpan]:

    async def whole() -> list[ConversationSpan]:
        found: list[ConversationSpan] = []
        after = None
        while page := await queries.list_conversations("acme", wanted, limit, after):
            found += page
            after = PageEnd(page[-1].last["created"], page[-1].last["id"])
        return found

    return asyncio.run(whole())


@pytest.mark.parametrize("partitions", [1, 4])
@pytest.mark.parametrize("seed", range(scale_examples(6)))
def test_the_conversation_list_agrees_with_a_scan_of_all_messages(seed: int, partitions: int) -> None:
    draws = random.Random(seed)
    line = Pipeline(partitions)
    for _ in range(40):
        talk = {
            "agent": draws.choice("ab"),
            "invoker": draws.choice(("ann", "ann", "bob")),
            "group": draws.choice("uvwxyz"),
        }
        for _ in range(draws.choice((1, 1, 3, 25))):
            line.say(sample_commands.add_message("hello", **talk))
    queries = StoreQueries(line.store, partitions)
    line.project()
    for row in draws.sample(
        [row for rows in line.store.all_rows.values() for row in rows.values() if "role" in row], 30
    ):
        line.say(sample_commands.delete_message(row["id"]))
    line.project()
    for wanted in (Filter(invoker="ann"), Filter("a", "ann"), Filter(invoker="bob"), Filter(invoker="nobody")):
        expected = talks_of(asyncio.run(queries.messages("acme", wanted, 0, None)))
        for limit in (1, 3, 100):
            assert paged(queries, wanted, limit) == expected


def test_listing_conversations_does_not_read_all_their_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    """The number of rows that are read depends on the conversations, not on their messages."""
    line = Pipeline()
    for _ in range(40):
        for talk in range(5):
            line.say(sample_commands.add_message("hello", group=f"g{talk}"))
    line.project()
    read, page = list[int](), line.store.page

    async def counted(*asked: Any, **options: Any) -> Sequence[Any]:
        found = await page(*asked, **options)
        read.append(len(found) if "limit" in options else 0)  # this store implements counts as reads
        return found

    monkeypatch.setattr(line.store, "page", counted)
    talks = paged(StoreQueries(line.store), Filter(invoker="ann"), 100)
    assert [(talk.last["group"], talk.messages) for talk in talks] == [(f"g{n}", 40) for n in (4, 3, 2, 1, 0)]
    assert sum(read) < 25
