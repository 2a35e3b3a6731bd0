"""Select rejected inbox events that an operator can correct and republish.

1. Only plain event types from one tenant and source are selected.
2. Only malformed events are selected, never those rejected for a signature, conflict or erasure.
3. A reply that was rejected only for a missing question is selected along with that question.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Any

from mnemolog.domain.aggregates.message import UNKNOWN_QUESTION
from mnemolog.domain.events.cloud_event import PLAIN_EVENTS
from mnemolog.domain.events.inbox import TOO_LARGE, recover_event
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.times import DAY

Event = dict[str, Any]
_BAD_FORM = (f"{Reason.MALFORMED}: ", f"{TOO_LARGE.reason}: {TOO_LARGE.detail}")
_NO_QUESTION = f"{UNKNOWN_QUESTION.reason}: {UNKNOWN_QUESTION.detail}"
_ORPHANED = "of this sender in reply to a question that is missing or over a day apart"


class RepairSelection:
    """Chooses which rejected records to repair. Pass them in partition order.

    `omitted` counts the skipped records by cause.
    """

    def __init__(self, tenant: str, source: str) -> None:
        self._tenant = tenant
        self._source = source
        self._arrivals: dict[str, int] = {}  # arrival times of selected turns, by id
        self._replies: dict[str, list[tuple[int, Event]]] = defaultdict(list)  # (arrival, reply) by question
        self.omitted = Counter[str]()

    def select(self, record: CommandRecord, reason: str) -> list[Event]:
        """Consider a rejected record, and return any events that can now be repaired.

        `reason` is from its dead letter.
        """
        event = recover_event(record)
        if cause := self._explain_omission(event, reason):
            self.omitted[cause] += 1
            return []

        if reason == _NO_QUESTION:
            # Hold the reply until its question arrives, possibly from another partition.
            data = event.get("data")
            question = str(data.get("question")) if isinstance(data, dict) else ""
            self._replies[question].append((record.time, event))
            self.omitted[_ORPHANED] += 1
            return self._release_replies(question)

        identifier = str(event.get("id"))
        if event["type"] == "conversations.add.v1":
            self._arrivals[identifier] = record.time
        return [event, *self._release_replies(identifier)]

    def _release_replies(self, question: str) -> list[Event]:
        """Return the replies waiting for a question, if it has been selected."""
        if question not in self._arrivals:
            return []

        # Only release replies sent within a day of the question. Beyond that, the sequencer cannot tell whether the
        # question was erased.
        waiting = self._replies.pop(question, [])
        replies = [reply for arrival, reply in waiting if abs(arrival - self._arrivals[question]) < DAY]
        self.omitted[_ORPHANED] -= len(replies)
        return replies

    def _explain_omission(self, event: Event, reason: str) -> str:
        if not event:
            return "unreadable"

        sender = {"tenant": self._tenant, "source": self._source}
        missing = [name for name in sender if not (isinstance(event.get(name), str) and event[name].strip())]
        if any(event[name] != value for name, value in sender.items() if name not in missing):
            return "of other senders"
        if missing:
            return f"with no {' or '.join(missing)} (perhaps this sender's)"

        if reason != _NO_QUESTION and not reason.startswith(_BAD_FORM):
            return f"of this sender rejected as {reason.partition(':')[0]}"
        if str(event.get("type")) not in PLAIN_EVENTS:
            return "of this sender with a misspelt or other type"
        return ""
