"""Batched queries each get their own vector, never wait for more to arrive, and fail independently."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Sequence

import pytest

from mnemolog.projections.embedding.query_batcher import QueryBatcher

pytestmark = pytest.mark.unit


class Gate:
    """An embedder that blocks while its gate is closed, and records its batches."""

    model = "gate@1"
    dimension = 1

    def __init__(self, *, is_open: bool = True) -> None:
        self.calls: list[list[str]] = []
        self.open = threading.Event()
        self.entered = threading.Semaphore(0)
        if is_open:
            self.open.set()

    def embed(self, texts: Sequence[str]) -> Sequence[Sequence[float]]:
        """Return each text's numeric value as its vector."""
        self.calls.append(list(texts))
        self.entered.release()
        self.open.wait(10)
        return [[float(text)] for text in texts]


async def embed(batcher, text):
    return (await batcher.encode(text)).vector


async def busy(batcher: QueryBatcher, gate: Gate, *texts: str) -> list[asyncio.Task[Sequence[float]]]:
    """Submit each text once the previous one is being embedded."""
    asked = []
    for text in texts:
        asked.append(asyncio.create_task(embed(batcher, text)))
        await asyncio.to_thread(gate.entered.acquire, timeout=10)
    return asked


def test_a_single_query_is_embedded_at_once() -> None:

    async def run() -> None:
        gate = Gate()
        assert await embed(QueryBatcher(gate), "7") == [7.0]
        assert gate.calls == [["7"]]

    asyncio.run(run())


def test_concurrent_queries_are_batched_and_each_gets_its_own_vector() -> None:

    async def run() -> None:
        gate = Gate(is_open=False)
        batcher = QueryBatcher(gate)
        asked = await busy(batcher, gate, "0", "1")
        asked += [asyncio.create_task(embed(batcher, str(n))) for n in range(2, 20)]
        await asyncio.sleep(0)
        gate.open.set()
        assert await asyncio.gather(*asked) == [[float(n)] for n in range(20)]
        assert len(gate.calls) <= 4
        assert sorted(text for call in gate.calls for text in call) == sorted(str(n) for n in range(20))

    asyncio.run(run())


def test_a_failing_query_does_not_affect_the_rest_of_its_batch() -> None:

    async def run() -> None:
        gate = Gate(is_open=False)
        batcher = QueryBatcher(gate)
        asked = await busy(batcher, gate, "1", "2")
        asked += [asyncio.create_task(embed(batcher, text)) for text in ("3", "no number", "5")]
        await asyncio.sleep(0)
        gate.open.set()
        answers = await asyncio.gather(*asked, return_exceptions=True)
        assert [answer for answer in answers if not isinstance(answer, ValueError)] == [[1.0], [2.0], [3.0], [5.0]]
        assert isinstance(answers[3], ValueError)
        assert await embed(batcher, "8") == [8.0]

    asyncio.run(run())


def test_a_cancelled_query_is_not_embedded() -> None:

    async def run() -> None:
        gate = Gate(is_open=False)
        batcher = QueryBatcher(gate)
        asked = await busy(batcher, gate, "0", "1")
        asked += [asyncio.create_task(embed(batcher, str(n))) for n in range(2, 4)]
        await asyncio.sleep(0)
        asked[0].cancel()
        asked[2].cancel()
        await asyncio.sleep(0)
        gate.open.set()
        assert list(await asyncio.gather(asked[1], asked[3])) == [[1.0], [3.0]]
        assert "2" not in [text for call in gate.calls for text in call]
        assert await embed(batcher, "9") == [9.0]

    asyncio.run(run())


def test_a_long_query_is_embedded_in_its_own_batch() -> None:
    """Otherwise short queries would wait for the long query's many windows."""

    async def run() -> None:
        gate = Gate(is_open=False)
        batcher = QueryBatcher(gate)
        long = "5".rjust(1_300)
        asked = await busy(batcher, gate, "1", "2")
        asked += [asyncio.create_task(embed(batcher, text)) for text in ("3", long, "4")]
        await asyncio.sleep(0)
        gate.open.set()
        await asyncio.gather(*asked)
        assert [long] in gate.calls

    asyncio.run(run())


def test_queries_fail_at_once_while_the_model_hangs_and_work_again_afterwards(monkeypatch) -> None:
    """Both threads are taken by overdue batches, so a further query could only wait for its own timeout."""
    monkeypatch.setattr("mnemolog.projections.embedding.query_batcher._LEAST_OVERDUE_SECONDS", 0)

    async def run() -> None:
        gate = Gate(is_open=False)
        batcher = QueryBatcher(gate, 0)
        overdue = await busy(batcher, gate, "1", "2")
        with pytest.raises(TimeoutError):
            await embed(batcher, "3")
        gate.open.set()
        await asyncio.gather(*overdue)
        assert await embed(batcher, "4") == [4.0]

    asyncio.run(run())
