"""The sequencer's loop for one partition: take the partition, replay its facts, then decide batch after batch.

It knows the log only as a port, so it is the same for SQLite and for Kafka.

1. `start` takes the partition, which shuts out its former owner, then loads the snapshot and replays newer facts.
2. `step` reads a batch of commands, decides it, and commits the result as one transaction.
3. After a failed transaction the state is dropped; the next `start` rebuilds it from the facts.
4. `catch_up` replays while the former owner still works, so that `start` has little left to do.
5. `step` and `catch_up` save the state when that is due. A save writes a page for nearly every row, so a snapshot in a
   file of its own is saved rarely: then many rows share a page.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.records import CommandRecord, Position, Transaction, page_of
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.sequencer.decide_batch import Sequencer
from mnemolog.workers.sequencer.position import CommandIntake
from mnemolog.workers.sequencer.replay import fold_to_end, read_inbox_positions, replay
from mnemolog.workers.sequencer.state import Snapshot, State

BATCH = 500
_NEARBY_OFFSETS = 100
"""Offsets to read on either side of a snapshot's end: enough to find a fact among markers."""
_SAVE_AT = 100
"""Changes after which the state is saved to a file that it shares with the log. A user's command may wait for that."""
_UNSAVED_LIMIT = 40_000
"""Changes that all partitions together keep in memory, at about 1 kB each. It also bounds the replay after a crash."""
_SAVE_SECONDS = 30.0
_SAVE_ERASURE_SECONDS = 4.0
"""Seconds between saves after an erasure. With a read's wait, that is within the 5 s that the manual promises."""

Committed = Callable[[Sequence[CommandRecord], Transaction, float], None]
"""Called with the decided commands, their transaction and the seconds that its commit took, for metrics."""
Replayed = Callable[[int, int], None]
"""Called with the next fact offset and the end, to show the progress of a replay."""


class SequencerLoop:
    """Sequences one partition; used by one task."""

    def __init__(  # noqa: PLR0913 -- built in one place, by name
        self,
        log: Log,
        snapshot: Callable[[], Snapshot],
        rules: Rules,
        partition: int = 0,
        partitions: int = 1,
        *,
        committed: Committed = lambda *_: None,
        replayed: Replayed = lambda *_: None,
        accept_loss: bool = False,
    ) -> None:
        """`snapshot` opens the snapshot; `committed` and `replayed` are called after commits and during a replay.

        With `accept_loss`, a start continues even if undecided commands were deleted.
        """
        self._log = log
        self._open = snapshot
        self._rules = rules
        self._partition = partition
        self._partitions = partitions
        self._committed = committed
        self._replayed = replayed
        self._accept_loss = accept_loss
        self._sequencer: Sequencer | None = None
        self._intake = CommandIntake()
        self._read_limit = BATCH
        self._standby: State | None = None

    @property
    def state(self) -> State:
        """The state, after `start`."""
        return self._require_sequencer().state

    @property
    def settled(self) -> bool:
        """Whether the state contains only committed facts. It is False before `start` and during a transaction."""
        return self._sequencer is not None

    def _require_sequencer(self) -> Sequencer:
        if self._sequencer is None:
            message = "the sequencer has not been started, or its last transaction failed"
            raise RuntimeError(message)
        return self._sequencer

    async def start(self) -> int:
        """Fence the previous sequencer, load the snapshot and replay newer facts; return how many records that read."""
        await self._log.take(self._partition)
        state = await self._load_state()
        self._standby = None
        record_count = await replay(self._log, self._partition, state, self._replayed, accept_loss=self._accept_loss)
        inbox_positions = await read_inbox_positions(self._log, self._partition)
        self._sequencer = Sequencer(
            state, self._rules, partition=self._partition, partitions=self._partitions, inbox_positions=inbox_positions
        )
        self._intake = CommandIntake()
        return record_count

    def change_rules(self, rules: Rules) -> None:
        """Decide later batches under other rules, which must have the same window. Any thread may call this."""
        self._rules = rules

    async def catch_up(self) -> int:
        """Bring the state to the end of the facts without taking the partition; return the records read."""
        state = self._standby = self._standby or await self._load_state()
        record_count = await fold_to_end(self._log, self._partition, state, self._replayed)
        self._save_if_due(state)
        return record_count

    async def _load_state(self) -> State:
        state = self._standby or State(self._open())
        if await self._log_has_state(state):
            return state
        # The snapshot is of another log, or the log has lost its end since: it cannot be used.
        self._open().clear()
        return State(self._open())

    async def _log_has_state(self, state: State) -> bool:
        """Return whether the log still has the facts that a state was made from, up to its last decided command.

        The log may have grown since it lost them, if only by a marker. If the facts of that command were erased, null
        records follow after the state's offset.
        """
        if state.offset > await self._log.end(self._partition):
            return False
        nearby_records = await self._log.facts(
            self._partition, max(state.offset - _NEARBY_OFFSETS, 0), 2 * _NEARBY_OFFSETS
        )
        positions = [
            record.completed for record in nearby_records if record.offset < state.offset and record.value is not None
        ]
        erased = any(record.value is None for record in nearby_records if record.offset >= state.offset)
        return not positions or erased or max(positions) >= state.position

    async def step(self) -> Transaction | None:
        """Decide and commit the next batch; return its transaction, or None if there is nothing to decide now."""
        next_offset = self.state.position.offset
        records = await self._log.commands(self._partition, next_offset, self._read_limit)
        if not records:
            if self.state.has_own_file:
                self._save_if_due(self.state)
            return None
        # Asking the log for its first offset costs a round trip: do it only if the next record is not where expected.
        first = next_offset if records[0].offset <= next_offset else (await self._log.bounds(self._partition))[0]
        admitted = self._intake.admit(next_offset, first, records)
        if admitted is None:
            return await self.step()
        return await self._decide(page_of(admitted, BATCH)) if admitted else None

    async def mark(self) -> None:
        """Write only the control record. Kafka never compacts a partition to which nothing is appended."""
        await self._pass_holes()
        await self._commit((), Sequencer.make_control_transaction)

    async def settle(self) -> None:
        """Move the stored position to the end of the command log, if only markers lie between.

        A publisher's transaction leaves a marker after its commands. Once those are deleted, a position before the
        marker would look as if commands were lost.
        """
        if await self._pass_holes():
            await self._commit((), Sequencer.make_control_transaction)

    async def _pass_holes(self) -> bool:
        """Move the position to the end of the command log if no command lies between; return whether it moved."""
        position = self.state.position
        _, end = await self._log.bounds(self._partition)  # ask first: the read then reaches at least this end
        if end <= position.offset or await self._log.commands(self._partition, position.offset, 1):
            return False
        self.state.position = Position(position.epoch, end)
        return True

    async def _decide(self, commands: Sequence[CommandRecord]) -> Transaction:
        return await self._commit(commands, lambda sequencer: sequencer.sequence(commands))

    async def _commit(
        self, commands: Sequence[CommandRecord], make_transaction: Callable[[Sequencer], Transaction]
    ) -> Transaction:
        sequencer = self._require_sequencer()
        state = self.state
        sequencer.rules = self._rules
        self._sequencer = None  # restored after the commit: after any error, only `start` helps
        transaction = make_transaction(sequencer)
        commit_start = time.monotonic()
        state.offset = await self._log.commit(self._partition, transaction)
        self._sequencer = sequencer
        decided_commands = [record for record in commands if record.offset < transaction.position.offset]
        # After large commands, read little more than the next batch can take.
        self._read_limit = min(
            BATCH, 2 * (len(decided_commands) if len(decided_commands) < len(commands) else self._read_limit)
        )
        self._committed(decided_commands, transaction, time.monotonic() - commit_start)
        self._save_if_due(state)
        return transaction

    def _save_if_due(self, state: State) -> None:
        if not state.has_own_file:
            is_due = state.unsaved > _SAVE_AT
        elif state.unsaved > max(_UNSAVED_LIMIT // self._partitions, _SAVE_AT):
            is_due = True
        elif state.keeps_erased:
            is_due = time.monotonic() - state.saved_at > _SAVE_ERASURE_SECONDS
        else:
            is_due = state.unsaved > 0 and time.monotonic() - state.saved_at > _SAVE_SECONDS
        if is_due:
            state.save()

    def save(self) -> None:
        """Save new changes now, also those of `catch_up`. Call it before this loop is dropped."""
        state = self._sequencer.state if self._sequencer else self._standby
        if state and (state.unsaved or state.keeps_erased):
            state.save()
