"""Verify a few streams at a time against their rows, cheaply enough for a running server.

`audit verify` reads all of a log. This applies the same chain check, fold and comparison to some complete streams. It
finds altered, missing and duplicated facts of a stream, and every row that differs from its facts. It cannot find
faults that need the whole log: a stream that is gone altogether, a command that produces different facts, or a mismatch
with a head.
"""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.audit.log_reader import Differences
from mnemolog.audit.verification.chain_walk import ChainCheck
from mnemolog.audit.verification.stores import FoldedViews, Project, row_differences
from mnemolog.domain.ports.audit import StoredViews
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.records import FactRecord


class StreamSubset:
    """Verifies a subset of streams. Pass it their facts in log order, starting at each one's first remaining fact."""

    def __init__(self, project: Project, partition: int = 0, partitions: int = 1) -> None:
        """`project` returns the changes that a fact makes to the views."""
        self.of_log = Differences()
        self.of_views: dict[str, str] = {}
        """Descriptions of the mismatched rows, by key."""
        self._partition = partition
        self._walk = ChainCheck(partition, partitions, self.of_log)
        self._folded = FoldedViews(project, dict)

    @property
    def offset(self) -> int:
        """The offset after the last fact that was passed to `take`."""
        return self._walk.end

    @property
    def rows(self) -> Sequence[str]:
        """The keys of all rows that these facts created, including those that were later dropped."""
        return [*self._folded.rows, *self._folded.dropped]

    def take(self, records: Sequence[FactRecord]) -> None:
        """Check the chains of the next records, and fold them into rows."""
        self._walk.take(records)
        try:
            self._folded.take_records(records)
        except Malformed as error:
            self.of_log.wrong(str(error))

    def finish(self) -> None:
        """Report the streams' missing facts to `of_log`."""
        self._walk.finish_streams()

    async def compare(self, views: StoredViews, rows: Sequence[str]) -> None:
        """Compare rows with the facts, unless the facts failed verification. The views must include these facts."""
        if not self.of_log.count:
            self.of_views |= await row_differences(views, self._folded, self._partition, rows)
