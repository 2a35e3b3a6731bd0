"""Search and indexing over fakes: waits, the threshold, hydration, and what a lost or late index may never do."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from unittest.mock import AsyncMock

import pytest

from mnemolog.domain.aggregates.memory import MemoryAdded
from mnemolog.domain.ports.search import SearchQuestion
from mnemolog.domain.ports.storage import Checkpoint, Point, Scope, VectorHit
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import START, FactRecord, Transaction
from mnemolog.domain.values.view_ops import Put
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.vectors import indexer, lookahead
from mnemolog.projections.vectors.freshness import Freshness
from mnemolog.projections.vectors.in_memory import InMemoryVectors
from mnemolog.projections.vectors.indexer import EmbeddingBudget, Indexer
from mnemolog.projections.views import keys as names
from mnemolog.recall.search import ScopedSearch
from tests.support import sample_commands
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.store import MemoryStore
from tests.support.given import Story, given
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit

SCOPE = Scope("acme", "bot", "ann")


class Directions:
    """An embedder whose texts say their angle to the x axis, in degrees."""

    model = "angles@1"
    dimension = 2

    def embed(self, texts: Sequence[str]) -> Sequence[Sequence[float]]:
        """Return unit vectors."""
        angles = [math.radians(float(text.split()[0])) for text in texts]
        return [(math.cos(angle), math.sin(angle)) for angle in angles]


@dataclass
class Bench:
    """Memories in views and vectors, and a search over them; `at` is how far the index has come."""

    store: MemoryStore = field(default_factory=MemoryStore)
    vectors: InMemoryVectors = field(default_factory=lambda: InMemoryVectors(2))
    waits: list[tuple[int, int]] = field(default_factory=list)
    at: int = 1_000_000
    offset: int = 0

    async def add(
        self, angle: float, scope: Scope = SCOPE, *, row: bool = True, version: int = 0, indexed: bool = True
    ) -> str:
        """Keep a memory at an angle; without `row`, only its vector, as of one that has gone since."""
        n, self.offset = self.offset, self.offset + 1
        identifier = f"01990000-0000-8000-8000-{n:012}"
        if indexed:
            await self.vectors.apply(0, [Point(identifier, 0, scope, Directions().embed([str(angle)])[0])], [], n + 1)
        ops: list[Any] = []
        if row:
            from mnemolog.domain.values.view_ops import Rank

            key = names.memory(scope.tenant, identifier)
            fields = {"id": identifier, "agent": scope.agent, "invoker": scope.invoker, "text_version": version}
            ops = [Put(key, fields | {"content": str(angle)}), Rank(key, "changed", names.index("changed", *scope), n)]
        await self.store.apply(0, n, ops, Checkpoint(n + 1, START))
        return identifier

    async def search(
        self, threshold: float = 0.0, top: int = 10, scope: Scope = SCOPE, wait: float = 1, angle: int = 0
    ) -> list[str]:
        """Search at an angle to the x axis, else along it; return the ids found."""

        async def indexed(partition: int, offset: int, seconds: float) -> bool:
            self.waits.append((partition, offset))
            await asyncio.sleep(seconds if self.at < offset else 0)
            return self.at >= offset

        made = ScopedSearch(self.store, self.vectors, Directions(), indexed, wait=wait)
        found = await made.search(scope, f"{angle} degrees", threshold, top)
        assert [f.similarity for f in found] == sorted((f.similarity for f in found), reverse=True)
        return [f.memory["id"] for f in found]


def told(test: Callable[[], Awaitable[None]]) -> Callable[[], None]:
    """Run a test's coroutine."""

    def run() -> None:
        asyncio.run(test())  # type: ignore[arg-type]

    run.__name__, run.__doc__ = test.__name__, test.__doc__
    return run


# ---- search ----------------------------------------------------------------------------------------------------------


@told
async def test_the_best_come_first_and_the_threshold_is_inclusive() -> None:
    """60 degrees are a similarity of one half, what points away has none; the scope is exact."""
    bench = Bench()
    far, near, right, back = [await bench.add(angle) for angle in (60, 10, 90, 180)]
    await bench.add(0, Scope("acme", "bot", "bob"))
    await bench.add(0, Scope("bolt", "bot", "ann"))
    assert (await bench.search())[:2] == [near, far]
    assert set(await bench.search()) == {near, far, right, back}
    (hit,) = [h for h in await bench.vectors.search(SCOPE, (1, 0), 9) if h.id == far]
    assert hit.similarity == pytest.approx(0.5)
    assert await bench.search(hit.similarity) == [near, far]
    assert await bench.search(math.nextafter(hit.similarity, 1)) == [near]
    assert await bench.search(top=1) == [near]


def test_words_serve_if_the_index_fails_in_the_middle_of_a_search() -> None:
    """The answer says that the memory was not compared by meaning. A strict search fails instead."""
    pipeline = Pipeline()
    memory = pipeline.say(sample_commands.add_memory("10 peanuts"))
    pipeline.project()
    vectors = AsyncMock(**{"search.side_effect": Unavailable("no answer")})
    search = ScopedSearch(pipeline.store, vectors, Directions(), AsyncMock(return_value=True), wait=60)
    hits, missing = asyncio.run(search.find(SCOPE, SearchQuestion("20 peanuts")))
    assert ([hit.memory["id"] for hit in hits], missing) == ([memory], 1)
    with pytest.raises(Unavailable, match="no answer"):
        asyncio.run(search.find(SCOPE, SearchQuestion("20 peanuts", strict=True)))


@told
async def test_a_text_is_found_by_itself_at_the_highest_threshold() -> None:
    """Rounding may leave it a little less than 1 like itself; a text that is another one is not found."""
    bench = Bench()
    memories = [await bench.add(angle) for angle in range(90)]
    assert [await bench.search(1.0, angle=angle) for angle in range(90)] == [[memory] for memory in memories]


@told
async def test_a_hit_whose_memory_has_gone_or_has_another_text_is_dropped() -> None:
    """Neither erased nor old content leaks through an index that lags."""
    bench = Bench()
    await bench.add(0, row=False)
    await bench.add(1, version=3)
    kept = await bench.add(2)
    assert await bench.search() == [kept]


@told
async def test_dropped_hits_are_replaced_by_later_ones() -> None:
    """However many hits have gone: the page is not short, and the search ends."""
    bench = Bench()
    for n in range(60):
        await bench.add(n / 100, row=False)
    kept = [await bench.add(10 + n) for n in range(3)]
    assert await bench.search(top=2) == kept[:2]
    assert await bench.search(top=3) == kept
    assert await bench.search(top=50) == kept
    assert await bench.search(threshold=0.99, top=2) == []


@told
async def test_guarantee_5_a_search_waits_for_the_last_change_of_its_own_scope() -> None:
    """For no other tenant's; where the index is further behind than the wait, it is refused, never short."""
    bench = Bench()
    mine = await bench.add(1)
    bench.at = bench.offset
    await bench.add(1, Scope("bolt", "bot", "ann"))
    assert await bench.search() == [mine]
    assert set(bench.waits) == {(0, 1)}
    await bench.add(2, indexed=False)
    with pytest.raises(Unavailable, match="not caught up with this user's last change"):
        await bench.search()


@told
async def test_guarantee_5_a_search_fails_if_its_index_is_lost_meanwhile() -> None:
    """It had come far enough before; what it answered afterwards is short, and is refused."""
    bench = Bench()
    await bench.add(1)
    search = bench.vectors.search

    async def lost(scope: Scope, vector: Sequence[float], top: int, *more: Any) -> Sequence[VectorHit]:
        bench.vectors._forget()
        bench.at = 0
        return await search(scope, vector, top, *more)

    bench.vectors.search = lost  # type: ignore[method-assign]
    with pytest.raises(Unavailable, match="lost during the search"):
        await bench.search()


@told
async def test_a_scope_without_memories_waits_for_nothing() -> None:
    """The answer is known to be empty."""
    bench = Bench(at=0)
    assert await bench.search() == []
    assert bench.waits == []


@told
async def test_a_model_that_takes_longer_than_the_wait_is_unavailable() -> None:
    """The caller is told so while the model is still at work."""
    told, finished = threading.Event(), threading.Event()

    class Slow(Directions):
        def embed(self, texts: Sequence[str]) -> Sequence[Sequence[float]]:
            told.wait(60)
            finished.set()
            return super().embed(texts)

    bench = Bench()
    await bench.add(1)

    async def indexed(*_: object) -> bool:
        return True

    made = ScopedSearch(bench.store, bench.vectors, Slow(), indexed, wait=0.05)
    with pytest.raises(Unavailable):
        await made.search(SCOPE, "0", 0.0, 5)
    assert not finished.is_set()
    told.set()


# ---- indexing --------------------------------------------------------------------------------------------------------


class Facts:
    """A log of facts that tests write down."""

    def __init__(self) -> None:
        """Start empty."""
        self.records: list[FactRecord] = []

    def tell(self, story: Story) -> None:
        """Take the facts of a story's last command."""
        assert isinstance(story.result, list)
        for _, record in story.result:
            self.records.append(FactRecord(record.key, record.headers, record.value, len(self.records)))

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return facts."""
        del partition
        return self.records[start : start + limit]

    async def end(self, partition: int) -> int:
        """Return the end."""
        del partition
        return len(self.records)


@dataclass
class Plant:
    """An indexer, what it follows and what it fills."""

    embedder: Any = field(default_factory=Directions)
    log: Any = field(default_factory=Facts)
    store: MemoryStore = field(default_factory=MemoryStore)
    vectors: InMemoryVectors = field(default_factory=lambda: InMemoryVectors(2))

    def __post_init__(self) -> None:
        """Put the indexer to work."""
        self.indexer = Indexer(self.log, self.store, self.vectors, self.embedder)

    async def projected(self) -> None:
        """Bring the views to the end of the log."""
        from mnemolog.projections.projector import Projector

        projector = Projector(self.log, self.store)
        while await projector.step():
            pass

    async def wait_indexed(self) -> dict[str, int]:
        """Let the indexer finish; return the versions that it holds."""
        await self.projected()
        while await self.indexer.step():
            pass
        return {hit.id: hit.version for hit in await self.vectors.search(SCOPE, (1, 0), 99)}


@told
async def test_the_newest_text_of_a_batch_is_indexed_with_its_version() -> None:
    """A change of metadata alone changes no vector; a memory that the batch takes away gets none."""
    plant = Plant()
    story = given()
    for command in (
        sample_commands.add_memory("10"),
        sample_commands.add_memory("20"),
        lambda s: sample_commands.update_memory(s.id("memory", 0), content="30"),
        lambda s: sample_commands.update_memory(s.id("memory", 0), metadata={"n": 1}),
        lambda s: sample_commands.delete_memory(s.id("memory", 1)),
    ):
        plant.log.tell(story.when(command))
    assert isinstance(story.log[0][0].payload, MemoryAdded)
    assert await plant.wait_indexed() == {story.id("memory", 0): 1}
    (hit,) = await plant.vectors.search(SCOPE, Directions().embed(["30"])[0], 1)
    assert hit.similarity == pytest.approx(1)


@told
async def test_the_indexer_stays_behind_the_projector() -> None:
    """An update does not say whose memory it is; the row does."""
    plant = Plant()
    story = given()
    plant.log.tell(story.when(sample_commands.add_memory("10")))
    assert await plant.indexer.step() == 0
    assert await plant.vectors.checkpoint(0) is None
    await plant.projected()
    plant.log.tell(story.when(lambda s: sample_commands.update_memory(s.id("memory"), content="20")))
    assert await plant.indexer.step() == 1
    assert await plant.indexer.step() == 0
    assert plant.indexer.offset == 1
    assert await plant.wait_indexed() == {story.id("memory"): 1}


@told
async def test_a_text_that_cannot_be_embedded_is_counted_and_blocks_nothing() -> None:
    """The others of its batch are found."""
    plant = Plant()
    story = given()
    for text in ("10", "no angle", "20"):
        plant.log.tell(story.when(sample_commands.add_memory(text)))
    assert await plant.wait_indexed() == {story.id("memory", 0): 0, story.id("memory", 2): 0}
    assert plant.indexer.failed == 1


@told
async def test_a_change_that_leaves_no_vector_moves_the_stored_checkpoint() -> None:
    """A search in its scope waits for exactly that, and would wait for ever."""
    plant = Plant()
    story = given()
    plant.log.tell(story.when(sample_commands.add_memory("no angle")))
    assert await plant.wait_indexed() == {}
    assert await plant.vectors.checkpoint(0) == 1


@told
async def test_an_index_that_is_lost_is_filled_again_whenever_that_happens() -> None:
    """While nothing comes, and before a batch that would hide it."""
    plant = Plant()
    story = given()
    plant.log.tell(story.when(sample_commands.add_memory("10")))
    plant.log.tell(story.when(sample_commands.add_memory("20")))
    whole = await plant.wait_indexed()
    assert len(whole) == 2
    plant.vectors._forget()
    assert await plant.wait_indexed() == whole
    plant.vectors._forget()
    plant.log.tell(story.when(sample_commands.add_memory("30")))
    assert len(await plant.wait_indexed()) == 3


@told
async def test_an_index_lost_before_its_first_checkpoint_is_refilled() -> None:
    """It was lost before its checkpoint had ever moved."""
    plant, story = Plant(), given()
    plant.log.tell(story.when(sample_commands.create_space()))
    plant.log.tell(story.when(sample_commands.add_memory("10")))
    await plant.projected()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(indexer, "BATCH", 1)
        await plant.indexer.step()
        assert await plant.vectors.count() == 1
        plant.vectors._forget()
        assert await plant.wait_indexed() == {story.id("memory"): 0}


@told
async def test_an_index_ahead_of_a_truncated_log_is_rebuilt() -> None:
    """A new indexer reads what is there now from its start, and leaves out nothing that comes at the same offsets."""
    plant = Plant()
    story = given()
    for text in ("10", "20", "30"):
        plant.log.tell(story.when(sample_commands.add_memory(text)))
    assert len(await plant.wait_indexed()) == 3
    del plant.log.records[1:]
    await plant.projected()
    plant.indexer = Indexer(plant.log, plant.store, plant.vectors, plant.embedder)
    assert await plant.indexer.step() == 1
    for text in ("40", "50"):
        plant.log.tell(story.when(sample_commands.add_memory(text)))
    assert {story.id("memory", 3), story.id("memory", 4)} < (await plant.wait_indexed()).keys()


@told
async def test_a_store_lost_between_two_reads_leaves_no_memory_out() -> None:
    """Its rows are missing because it is empty, not because the memories have gone."""
    plant = Plant()
    story = given()
    plant.log.tell(story.when(sample_commands.add_memory("10")))
    await plant.projected()
    rows = plant.store.rows

    async def flushed(partition: int, keys: Sequence[str]) -> Any:
        plant.store.__init__()  # type: ignore[misc]
        return await rows(partition, keys)

    plant.store.rows = flushed  # type: ignore[method-assign]
    assert await plant.indexer.step() == 0
    assert await plant.vectors.checkpoint(0) is None
    plant.store.rows = rows  # type: ignore[method-assign]
    assert await plant.wait_indexed() == {story.id("memory"): 0}


class Counting(Directions):
    """Notes how many texts it is given at a time, and how long they are."""

    def __init__(self) -> None:
        """Start with nothing noted."""
        self.given: list[list[int]] = []

    def embed(self, texts: Sequence[str]) -> Sequence[Sequence[float]]:
        """Return unit vectors."""
        self.given.append([len(text) for text in texts])
        return super().embed(texts)


@told
async def test_while_others_want_the_cores_few_texts_are_embedded_at_a_time() -> None:
    """It is asked before each batch; texts of similar length go together, and none is left out."""
    plant, story = Plant(embedder=Counting()), given()
    for n in range(150):
        plant.log.tell(story.when(sample_commands.add_memory(f"{n} {'x' * (n % 3)}")))
    room = EmbeddingBudget(texts=partial(next, iter([16, 16, 64, 16, 64])))
    plant.indexer = Indexer(plant.log, plant.store, plant.vectors, plant.embedder, 0, room)
    assert len(await plant.wait_indexed()) == 99  # as many as a search returns at the most
    assert await plant.vectors.count() == 150
    assert [len(lot) for lot in plant.embedder.given] == [16, 16, 64, 16, 38]
    lengths = [length for lot in plant.embedder.given for length in lot]
    assert lengths == sorted(lengths, reverse=True)


@told
async def test_long_texts_are_embedded_in_part_and_hold_up_nobody_for_long() -> None:
    """A batch is about a second's work; the texts that stand behind it are found before it is all done."""
    plant, story = Plant(embedder=Counting()), given()
    for n in range(40):
        plant.log.tell(story.when(sample_commands.add_memory(f"{n} " + "long " * 20_000)))
    plant.log.tell(story.when(sample_commands.add_memory("45", invoker="bob")))
    await plant.projected()
    assert await plant.indexer.step() < 10
    (hit,) = await plant.vectors.search(Scope("acme", "bot", "bob"), (1, 0), 9)
    assert hit.id == story.id("memory", 40)
    assert max(length for lot in plant.embedder.given for length in lot) == 8_000
    assert len(await plant.wait_indexed()) == 40
    assert sum(map(len, plant.embedder.given)) == 41  # nothing twice


def at_once(work: Coroutine[Any, Any, None]) -> None:
    """Do what never waits."""
    with pytest.raises(StopIteration):
        work.send(None)


class Gradual(Directions):
    """Embeds long texts in ten parts, and lets something happen between them."""

    def __init__(self) -> None:
        """Let nothing happen."""
        self.between: Callable[[int], None] = lambda _: None
        self.parts = 0

    def encode_in_steps(self, texts):
        """Return unit vectors."""
        for part in range(10 if max(map(len, texts)) > 1_000 else 0):
            self.parts += 1
            self.between(part)
            yield
        return [Encoding(vector) for vector in self.embed(texts)]


@told
async def test_short_texts_go_between_the_windows_of_a_long_one() -> None:
    """One that is written while a long one is being embedded is found before that is done."""
    plant, story = Plant(embedder=Gradual()), given()
    plant.log.tell(story.when(sample_commands.add_memory("10 " + "long " * 2_000)))
    await plant.projected()
    found: list[int] = []

    def written(part: int) -> None:
        if part == 1:
            plant.log.tell(story.when(sample_commands.add_memory("45", invoker="bob")))
            at_once(plant.projected())
        found.append(len(plant.vectors._points))

    plant.embedder.between = written
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lookahead, "_PAUSE_SECONDS", 0.0)
        await plant.indexer.step()
    assert found[0] == 0
    assert found[-1] == 1
    assert await plant.vectors.count() == 2


@told
async def test_the_work_on_a_long_text_ends_when_its_memory_is_deleted() -> None:
    """And leaves no vector behind."""
    plant, story = Plant(embedder=Gradual()), given()
    plant.log.tell(story.when(sample_commands.add_memory("10 " + "long " * 2_000)))
    await plant.projected()

    def deleted(part: int) -> None:
        if part == 1:
            plant.log.tell(story.when(lambda s: sample_commands.delete_memory(s.id("memory"))))
            at_once(plant.projected())

    plant.embedder.between = deleted
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lookahead, "_PAUSE_SECONDS", 0.0)
        assert await plant.indexer.step() == 1
    assert plant.embedder.parts == 2
    assert await plant.vectors.count() == 0


@told
async def test_the_work_on_a_long_text_ends_when_the_server_does() -> None:
    """It is done again by the next."""
    plant, story = Plant(embedder=Gradual()), given()
    plant.log.tell(story.when(sample_commands.add_memory("10 " + "long " * 2_000)))
    await plant.projected()
    room = EmbeddingBudget(texts=lambda: 16 if plant.embedder.parts < 2 else 0)
    plant.indexer = Indexer(plant.log, plant.store, plant.vectors, plant.embedder, 0, room)
    assert await plant.indexer.step() == 0
    assert plant.embedder.parts == 2
    assert await plant.vectors.checkpoint(0) is None


@told
async def test_a_bulk_writer_does_not_delay_the_indexing_of_others() -> None:
    """A few texts of each owner overtake the thousands before them, and a search of theirs waits for no others."""
    plant, story = Plant(), given()
    for n in range(600):
        plant.log.tell(story.when(sample_commands.add_memory(f"{n % 90}")))
    plant.log.tell(story.when(sample_commands.add_memory("45", invoker="bob")))
    await plant.projected()
    await plant.indexer.step()

    async def indexed(partition: int, offset: int, _: float) -> bool:
        return (await plant.vectors.checkpoint(partition) or 0) >= offset

    search = ScopedSearch(plant.store, plant.vectors, Directions(), indexed, wait=0.5)
    found = await search.search(Scope("acme", "bot", "bob"), "45", 0.9, 5)
    assert [hit.memory["id"] for hit in found] == [story.id("memory", 600)]
    with pytest.raises(Unavailable, match="not caught up with this user's last change"):
        await search.search(SCOPE, "45", 0.9, 5)


@told
async def test_a_hundred_texts_that_overtook_others_count_as_indexed() -> None:
    """An agent that writes often, while long texts of others are embedded, finds all that it wrote."""
    plant, story = Plant(), given()
    for n in range(100):
        plant.log.tell(story.when(sample_commands.add_memory(f"{n % 90}")))
    assert await plant.wait_indexed()
    plant.vectors._checkpoints[0] = 0  # as it stands while an earlier batch is embedded

    async def never(partition: int, offset: int, seconds: float) -> bool:
        return False

    assert await Freshness(plant.store, plant.vectors, never).count_missing(0, SCOPE, (1, 0)) == 0


@pytest.mark.parametrize(
    "change", [sample_commands.delete_memory, partial(sample_commands.update_memory, content="20")]
)
def test_a_memory_that_changes_while_it_is_looked_up_is_not_missing(change: Any) -> None:
    """The views are read before the change and the index after it; a strict search must not take that for a loss."""
    plant, story = Plant(), given()

    class ChangingVectors(InMemoryVectors):
        async def search(self, *arguments: Any) -> Sequence[VectorHit]:
            plant.log.tell(story.when(lambda s: change(s.id("memory", 0))))
            await plant.wait_indexed()
            return await plant.vectors.search(*arguments)

    async def never(partition: int, offset: int, seconds: float) -> bool:
        return False

    async def check() -> bool:
        plant.log.tell(story.when(sample_commands.add_memory("10")))
        await plant.wait_indexed()
        return await Freshness(plant.store, ChangingVectors(2), never).wait_until_fresh(
            0, SCOPE, plant.indexer.offset, (1, 0)
        )

    assert asyncio.run(check())


@told
async def test_what_is_deleted_leaves_the_index_before_others_have_come_in() -> None:
    """A removal overtakes all texts that were written before it."""
    plant, story = Plant(), given()
    plant.log.tell(story.when(sample_commands.add_memory("10")))
    assert len(await plant.wait_indexed()) == 1
    for n in range(600):
        plant.log.tell(story.when(sample_commands.add_memory(f"{n % 90}", invoker="bob")))
    plant.log.tell(story.when(lambda s: sample_commands.delete_memory(s.id("memory", 0))))
    await plant.projected()
    await plant.indexer.step()
    assert await plant.vectors.search(SCOPE, (1, 0), 9) == []


@told
async def test_an_indexer_that_is_told_to_stop_leaves_the_rest_for_later() -> None:
    """Nothing of an unfinished batch counts, and all of it is done again."""
    plant, story = Plant(embedder=Counting()), given()
    for n in range(40):
        plant.log.tell(story.when(sample_commands.add_memory(f"{n}")))
    await plant.projected()
    room = EmbeddingBudget(texts=partial(next, iter([16, 0])))
    plant.indexer = Indexer(plant.log, plant.store, plant.vectors, plant.embedder, 0, room)
    assert await plant.indexer.step() == 0
    assert [len(lot) for lot in plant.embedder.given] == [16]
    assert await plant.vectors.checkpoint(0) is None
    plant.indexer = Indexer(plant.log, plant.store, plant.vectors, plant.embedder)
    assert len(await plant.wait_indexed()) == 40


def test_a_vector_hit_has_its_fields_in_the_ports_order() -> None:
    """Three fields, in this order: adapters build them by position."""
    assert VectorHit._fields == ("id", "version", "similarity")


@told
async def test_an_index_is_not_behind_by_the_marker_at_the_end_of_the_log():
    log, store = MemoryLog(lambda: 0, marker=lambda: 1), MemoryStore()
    await log.take(0)
    await log.commit(0, Transaction(START, "", control=True))
    await store.apply(0, 0, (), Checkpoint(await log.end(0), START))
    indexer = Indexer(log, store, InMemoryVectors(2), Directions())
    while await indexer.step():
        pass
    assert (indexer.offset, indexer.behind) == (2, 0)


@told
async def test_a_backlog_is_indexed_without_asking_again_for_the_marker_at_its_end():
    """On Kafka, a read that finds nothing leaves a long poll behind, and the next batch waits for it."""
    empty_reads = []

    class MarkedFacts(Facts):
        async def facts(self, partition, start, limit):
            if start >= len(self.records):
                empty_reads.append(start)
            return await super().facts(partition, start, limit)

        async def end(self, partition):
            return await super().end(partition) + 1

    plant, story = Plant(log=MarkedFacts()), given()
    for n in range(80):
        plant.log.tell(story.when(sample_commands.add_memory(f"{n} " + "x" * 2_000)))
    await plant.projected()
    empty_reads.clear()  # the projector's
    batches = 0
    while await plant.indexer.step():
        batches += 1
    assert len(await plant.vectors.search(SCOPE, (1, 0), 99)) == 80
    assert len(empty_reads) <= 4 < batches / 4


@told
async def test_messages_do_not_shorten_a_batch():
    """The indexer embeds none of them."""
    plant, story = Plant(), given()
    for _ in range(50):
        plant.log.tell(story.when(sample_commands.add_message("x" * 2_000)))
    await plant.projected()
    assert await plant.indexer.step() == 50
