"""Sequencers in a background thread, for tests that publish from outside."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from pathlib import Path
from typing import Self

from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.system.sequencers import RULES, Sequencers, everything

_PAUSE = 0.1


class Deciding:
    """Runs a sequencer per partition within a `with` block. Their errors fail the test."""

    def __init__(self, cluster: Cluster, folder: Path, rules: Rules = RULES) -> None:
        self._cluster, self._folder, self._rules = cluster, folder, rules
        self._stopping = threading.Event()
        self._ready = threading.Event()
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name="deciding")
        self.holes = 0

    def __enter__(self) -> Self:
        self._thread.start()
        self._ready.wait()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._stopping.set()
        self._thread.join()
        if self._error is not None and kind is None:
            raise self._error

    def facts(self) -> list[FactRecord]:
        """Return all current facts, grouped by partition."""
        return [record for record in asyncio.run(self._all("facts")) if record.key != CONTROL_KEY]

    async def _all(self, topic: str) -> list[FactRecord]:
        log = KafkaLog(self._cluster)
        await log.start()
        try:
            found = []
            for partition in range(self._cluster.partitions):
                await log.end(partition)
                found += await everything(log, topic, partition)
            return found
        finally:
            await log.close()

    def _run(self) -> None:
        try:
            asyncio.run(self._main())
        except BaseException as error:  # noqa: BLE001 -- raised when the test ends
            self._error = error
        finally:
            self._ready.set()

    async def _main(self) -> None:
        async with Sequencers(self._cluster, self._folder, self._rules) as running:
            self._ready.set()
            await asyncio.gather(*map(self._keep, running.each))
            self.holes = sum(one._intake.holes for one in running.each)

    async def _keep(self, sequencing: SequencerLoop) -> None:
        while not self._stopping.is_set():
            try:
                await sequencing.step()
            except (Unavailable, Fenced):
                while not self._stopping.is_set():
                    await asyncio.sleep(_PAUSE)
                    with suppress(Unavailable):
                        await sequencing.start()
                        break
