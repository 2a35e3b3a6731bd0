"""The per-owner text cache must give the same results as a fresh read."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Mapping
from typing import Any

import pytest

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.storage import Checkpoint, Scope
from mnemolog.domain.values.condition_parser import parse
from mnemolog.domain.values.records import START
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank, Rescore
from mnemolog.projections.views import keys
from mnemolog.projections.words.owners import WordSearch
from tests.support.doubles.store import MemoryStore
from tests.support.effort import scale_examples

pytestmark = pytest.mark.unit

SCOPE = Scope("acme", "bot", "ann")
WORDS = ("tea", "coffee", "milk", "牛乳", "train", "Graz", "INV-0815", "very", "late")


class Owner:
    """An owner's memories in a view, written as the projector writes them."""

    def __init__(self, seed: int) -> None:
        self.store = MemoryStore()
        self.draws = random.Random(seed)
        self.ids: list[str] = []
        self.made = self.offset = 0

    async def write(self, *ops: Op) -> None:
        self.offset += 1
        await self.store.apply(0, self.offset - 1, ops, Checkpoint(self.offset, START))

    def row(self, version: int) -> dict[str, Any]:
        """Return a random text, sometimes a very long one, with metadata."""
        words = " ".join(self.draws.choices(WORDS, k=self.draws.choice((1, 5, 9, 200))))
        metadata = canonical_json.text({"topic": self.draws.randrange(3)}) if self.draws.random() < 0.8 else None
        return {"content": words, "text_version": version, "metadata": metadata}

    async def add(self) -> None:
        self.made += 1
        self.ids.append(f"01990000-0000-8000-8000-{self.made:012}")
        key = keys.memory(SCOPE.tenant, self.ids[-1])
        row = {"id": self.ids[-1], "agent": SCOPE.agent, "invoker": SCOPE.invoker, **self.row(0)}
        await self.write(Put(key, row), Rank(key, "changed", keys.index("changed", *SCOPE), self.offset))

    async def change(self, fields: Mapping[str, Any]) -> None:
        """Change some memory."""
        key = keys.memory(SCOPE.tenant, self.draws.choice(self.ids))
        await self.write(Put(key, fields), Rescore(key, "changed", self.offset))

    async def something(self) -> None:
        """Add, change or remove a memory, mostly adding."""
        what = self.draws.random() if self.ids else 1.0
        if what < 0.05:
            await self.write(Drop(keys.memory(SCOPE.tenant, self.ids.pop(self.draws.randrange(len(self.ids))))))
        elif what < 0.2:
            await self.change(self.row(self.offset))
        elif what < 0.3:
            await self.change({"metadata": self.row(0)["metadata"]})
        else:
            await self.add()


async def said(words: WordSearch, query: str) -> dict[str, tuple[float, bool]]:
    """Return the score of each text, and whether it meets a condition."""
    found = await words.search(0, SCOPE, query, parse({"topic": {"$ne": 1}}))
    assert found.eligible is not None
    assert len(found.scores) == len(found.eligible)
    return {
        name.id: (float(found.scores[place]), bool(found.eligible[place]))
        for name in found.names
        if (place := found.place(name)) is not None
    }


@pytest.mark.parametrize("seed", range(scale_examples(3)))
def test_a_cached_word_index_gives_the_same_results_as_a_fresh_one(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The scores must be identical after any changes, with or without stored blocks."""
    monkeypatch.setattr("mnemolog.projections.words.blocks.BLOCK_ROWS", 100)

    async def story() -> None:
        owner = Owner(seed)
        kept = WordSearch(owner.store)
        for _ in range(60):
            for _ in range(owner.draws.choice((1, 1, 1, 30))):
                await owner.something()
            query = " ".join(owner.draws.sample(WORDS, 3))
            found = await said(kept, query)
            assert found == await said(WordSearch(owner.store), query)
            assert found.keys() == set(owner.ids)
        assert owner.store.all_blocks[0]
        owner.store.all_blocks[0].clear()
        assert found == await said(WordSearch(owner.store), query)

    asyncio.run(story())


def test_replaced_texts_do_not_pile_up_in_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent may update the same memory repeatedly, and search in between."""
    monkeypatch.setattr("mnemolog.projections.words.owners._MAX_CHANGED_ROWS", 20)

    async def story() -> None:
        owner = Owner(0)
        kept = WordSearch(owner.store)
        await owner.add()
        for _ in range(100):
            await owner.change(owner.row(owner.offset))
            assert len((await kept.search(0, SCOPE, "tea")).names) <= 2 + 20 + 1

    asyncio.run(story())


def test_a_cancelled_search_does_not_corrupt_later_ones() -> None:
    """Partly read texts are read again, wherever the search was cancelled."""

    async def story() -> None:
        owner = Owner(0)
        kept = WordSearch(owner.store)
        for turns in range(60):
            await owner.add()
            searching = asyncio.create_task(said(kept, "tea"))
            for _ in range(turns % 12):
                await asyncio.sleep(0)
            searching.cancel()
            await asyncio.wait([searching])
            assert await said(kept, "tea milk") == await said(WordSearch(owner.store), "tea milk")

    asyncio.run(story())


async def is_kept_by_a_check(words: WordSearch) -> bool:
    await words._owners._check(SCOPE, words._owners._entries[SCOPE])
    return SCOPE in words._owners._entries


@pytest.mark.parametrize("added", [0, 1, 2])
@pytest.mark.parametrize("also", ["", "changed", "removed", "changed and removed"])
def test_a_cache_check_evicts_an_owner_after_a_memory_is_removed(added, also):
    async def story():
        owner = Owner(0)
        kept = WordSearch(owner.store)
        await owner.add()
        await owner.add()
        await said(kept, "tea")
        if "removed" in also:
            await owner.write(Drop(keys.memory(SCOPE.tenant, owner.ids.pop())))
        if "changed" in also:
            await owner.change(owner.row(1))
        for _ in range(added):
            await owner.add()
        assert await is_kept_by_a_check(kept) == ("removed" not in also)
        assert await said(kept, "tea") == await said(WordSearch(owner.store), "tea")

    asyncio.run(story())


def test_a_cache_check_does_not_evict_an_owner_that_is_still_loading(monkeypatch):
    async def story():
        owner = Owner(0)
        kept, checks = WordSearch(owner.store), []
        await owner.add()

        async def check_first(work, *arguments):
            checks.append(await is_kept_by_a_check(kept))
            return work(*arguments)

        monkeypatch.setattr(asyncio, "to_thread", check_first)
        await said(kept, "tea")
        await said(kept, "milk")
        assert checks == [True]

    asyncio.run(story())
