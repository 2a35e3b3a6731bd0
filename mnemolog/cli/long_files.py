"""Detect input for `mnemolog publish` that exceeds a slot's deduplication window.

If such a file is published again, its first line is no longer recognised. Storing that line pushes the next key out of
the window, and so on, until every line is stored twice. The window still holds the keys of the last published lines, so
a few probes can detect the earlier run before anything is stored.
"""

from __future__ import annotations

import uuid
from collections import Counter, defaultdict
from contextlib import suppress
from typing import NamedTuple

from mnemolog.cli.terminal.json_lines import Document
from mnemolog.domain.aggregates import memory, message, named_session
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.schema import Command, dump_given, validate
from mnemolog.producers import Invalid, NotAllowed, NotPublished, Publisher, Receipt
from mnemolog.producers.prepared_commands import parsed, slot_for

_SAMPLES_PER_WINDOW = 20
_IMPOSSIBLE_VERSION = (1 << 53) - 1


class _Sample(NamedTuple):
    """A line to probe. `earlier` is the number of lines before it in its slot."""

    line: int
    earlier: int
    key: str
    probe: Command


class SlotCounts:
    """Counts the lines of each slot, and keeps evenly spaced samples of them."""

    def __init__(self, tenant: str, window: int) -> None:
        self._tenant = tenant
        self._window = window
        self._counts = Counter[int]()
        self._samples: dict[int, list[_Sample]] = defaultdict(list)
        self.is_exceeded = False
        """Whether any slot has more lines than the window."""

    @property
    def warning(self) -> str:
        """The warning for input that exceeds the window."""
        return (
            f"more than {self._window:,} lines belong to one user or space (one slot of the log), which exceeds the"
            " deduplication window. Publishing this input again would store lines twice. If this run is interrupted,"
            " resume it with the --from N that it prints, which skips the lines before line N"
        )

    def add(self, document: Document, derived_key: str) -> bool:
        """Count a line, and return whether it exceeds the window. Invalid lines are skipped, as they are never sent."""
        try:
            request = parsed(document.value, self._tenant)
            key = request.key or derived_key
            slot = slot_for(self._tenant, key, request.command)
        except Invalid:
            return False

        earlier = self._counts[slot]
        self._counts[slot] += 1
        self.is_exceeded |= earlier >= self._window
        if earlier % max(1, self._window // _SAMPLES_PER_WINDOW) == 0:
            self._samples[slot].append(_Sample(document.line, earlier, key, _make_probe(request.command, slot)))
        return earlier >= self._window

    def find_published_line(self, publisher: Publisher, timeout: float) -> int | None:
        """Return a line that an earlier run has reached, if this run would store lines twice. Raises PublishError."""
        reached = []
        would_duplicate = False
        for slot, samples in self._samples.items():
            if self._counts[slot] <= self._window:
                continue
            receipts = [(sample, publisher.publish(sample.probe, key=sample.key)) for sample in samples]
            known = [sample for sample, receipt in receipts if _is_key_used(publisher, receipt, timeout)]
            reached += [sample.line for sample in known]
            # The first sample alone proves little: that line may have been rejected, or corrected since.
            if known and known[0] is not samples[0]:
                would_duplicate |= known[0] is not samples[1] or known[-1].earlier >= self._window
        return max(reached) if would_duplicate else None


def _make_probe(command: Command, slot: int) -> Command:
    """Return a command for the same owner that can never be stored, and that contains none of the line's content."""
    match command.target:
        case named_session.EventOwner(user=user):
            part = {**dump_given(command.parts[0]), "type": "probe", "body": {}}
            target = {"user": user, "expected": _IMPOSSIBLE_VERSION}
            return validate(named_session.AddEvent, {"target": target, "parts": [part]})
        case memory.Owner(agent=agent, invoker=user) | message.Conversation(agent=agent, invoker=user):
            target = {"agent": agent, "invoker": user, "key": str(uuid.uuid4()), "expected": _IMPOSSIBLE_VERSION}
            return validate(memory.PutMemory, {"target": target, "parts": [{"content": "probe"}]})
        case _:
            return message.DeleteMessage(target=message.MessageTarget(message=make_id(0, slot, b"", 0)))


def _is_key_used(publisher: Publisher, receipt: Receipt, timeout: float) -> bool:
    """Tell whether a probe's key is in the window. If the earlier write was erased, the probe counts as its retry."""
    try:
        result = publisher.outcome(receipt, timeout).result
    except (Invalid, NotAllowed):  # A server may refuse the probe to this credential.
        with suppress(NotPublished):
            publisher.flush()
        return False
    return not isinstance(result, Rejected) or result.reason is Reason.KEY_REUSED
