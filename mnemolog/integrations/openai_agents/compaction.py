"""Read a session's compacted items, and store new summaries.

The SDK has two ways to compact a session. Both read the items, ask OpenAI to summarise them, and write the result:

                                   reads with               writes with
    automatically, after a run     `take_snapshot`          the snapshot's `replace_suffix`
    a program's `run_compaction`   `read_for_compaction`    `replace_all`

Summaries are encrypted, so text cannot be removed from them. A summary is therefore only stored and used while every
message that OpenAI saw is *live* (neither erased nor withdrawn). OpenAI may also summarise its own copy of the last
request, so the session reports each run's messages by calling `read`, `begin_run` and `record_added`, in that order.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import NamedTuple

from mnemolog.client import AsyncConversation, AsyncMemory, Conflict, Invalid, Message, NotAllowed, NotFound
from mnemolog.integrations._recall import merge_given
from mnemolog.integrations.openai_agents.history import StoredItem, add_lost_calls, list_items
from mnemolog.integrations.openai_agents.items import Item
from mnemolog.integrations.openai_agents.prompts import find_question
from mnemolog.integrations.openai_agents.summaries import Summary, drop_summaries, is_summary, make_summary

_log = logging.getLogger("mnemolog.integrations")


class Snapshot(NamedTuple):
    """The items that automatic compaction may replace. This mirrors the SDK's private `_CompactionSnapshot`."""

    items: list[Item]
    complete: bool
    replace_suffix: Callable[[int, list[Item]], Awaitable[bool]]
    # These two fields are only used by the SDK's own branching sessions.
    replacement_tail: None = None
    tail_id: None = None


class _Reading(NamedTuple):
    messages: list[Message]
    stored: list[StoredItem]


class CompactedHistory:
    """Manages a session's items and summaries.

    Compaction takes seconds, so concurrent writes and erasures are expected.
    """

    def __init__(self, memory: AsyncMemory, conversation: AsyncConversation) -> None:
        self._memory = memory
        self._conversation = conversation
        self._compaction_input: _Reading | None = None
        """The snapshot taken by `read_for_compaction`, kept until `replace_all` is called."""
        self._read_ids: set[str] = set()
        """The ids of the live messages returned by the last read."""
        self._run_ids: set[str] = set()
        """The messages that the last run sent to or received from the model."""

    async def read(self, last: int, *, for_model: bool = False) -> list[StoredItem]:
        """Return the last items, or all items if the count is 0."""
        # Try reading only the last messages. If any is a summary or must be omitted, fall back to reading them all.
        if last:
            with suppress(Invalid):  # The messages may not fit in one page.
                messages = await self._conversation.messages(last=last)
                stored = list_items(drop_summaries(messages), for_model=for_model)
                if len(stored) == len(messages):
                    self._read_ids = _collect_live_ids(messages)
                    return stored

        reading = await self._read_all(for_model=for_model)
        return _take_last(reading.stored, last)

    def begin_run(self) -> None:
        """Start a run whose history is the result of the last read."""
        self._run_ids = set(self._read_ids)

    def record_added(self, messages: Iterable[Message]) -> None:
        """Record the messages that a run has added."""
        self._run_ids |= {message.id for message in messages}

    def reset(self) -> None:
        """Forget the last run, as the SDK does when a program removes items."""
        self._compaction_input = None
        self._read_ids = set()
        self._run_ids = set()

    async def read_for_compaction(self, last: int) -> list[Item]:
        """Return the last items (all if `last` is 0), and keep the snapshot for `replace_all`."""
        self._compaction_input = await self._read_all()
        return [item for _, item in _take_last(self._compaction_input.stored, last)]

    async def replace_all(self, items: list[Item]) -> None:
        """Store `items` as the summary of everything that `read_for_compaction` read."""
        reading = self._compaction_input or await self._read_all()
        self._compaction_input = None
        if not _are_live(self._run_ids, reading.messages):
            _log.warning("the session is not compacted until its next run, because messages were undone or erased")
            return

        # OpenAI may summarise its copy of the last request, including the recalled context, so record the last reply's
        # sources.
        replies = [message for message in drop_summaries(reading.messages) if message.role == "assistant"]
        await self._store(items, reading, replies[-1:])

    async def take_snapshot(self, limit: int, *, has_context: bool) -> Snapshot:
        """Return up to `limit` of the most recent items, for automatic compaction.

        The SDK only compacts items that reached the model unchanged, so the last turn is omitted if `has_context` is
        true.
        """
        reading = await self._read_all()
        items = [item for _, item in reading.stored]
        end = (find_question(items) or 0) if has_context else len(items)
        start = max(end - limit, 0)

        async def replace_suffix(kept_count: int, compacted: list[Item]) -> bool:
            before = items[: start + kept_count]
            after = items[end:]
            return await self._store([*before, *compacted, *after], reading, replies=[])

        # For an incomplete snapshot, the SDK sends these items instead of referring to OpenAI's copy of the request.
        has_all_items = start == 0 and end == len(items)
        is_complete = has_all_items and _are_live(self._run_ids, reading.messages)
        return Snapshot(items[start:end], is_complete, replace_suffix)

    async def _store(self, items: list[Item], reading: _Reading, replies: Sequence[Message]) -> bool:
        """Store a summary. Return False if it is too large, or if a summarised message is no longer live.

        The summary records the sources of `replies` and of the previous summary, so that erasing a source also erases
        it.
        """
        if not _are_live(_collect_live_ids(reading.messages), await self._conversation.messages()):
            return False

        summary = make_summary(items, reading.stored, reading.messages)
        earlier = [message for message, _ in reading.stored if is_summary(message)]
        if sources := [asdict(source) for message in (*earlier, *replies) for source in message.given or ()]:
            summary["given"] = merge_given(sources, [])

        try:
            await self._conversation.add_many([summary])
        except Invalid as error:
            _log.warning("the session is not compacted, because its summary cannot be stored: %s", error)
            return False
        return True

    async def _read_all(self, *, for_model: bool = False) -> _Reading:
        messages = await self._conversation.messages()
        self._read_ids = _collect_live_ids(messages)

        stored = [entry for entry in list_items(messages, for_model=for_model) if not is_summary(entry.message)]
        stored = add_lost_calls(stored, messages)
        summary = await self._find_summary(messages)
        return _Reading(messages, summary.shorten(stored) if summary else stored)

    async def _find_summary(self, messages: Sequence[Message]) -> Summary | None:
        """Return the newest valid summary. Any summary checked that may contain erased text is itself erased."""
        summaries = filter(None, map(Summary.parse, messages))
        for summary in sorted(summaries, key=lambda summary: -summary.message.number):
            # Skip the summary if another reader erased it, a legal hold applies, or we lack permission.
            with suppress(NotFound, Conflict, NotAllowed):
                sources = await self._memory.given(summary.message.id) if summary.message.given else []
                statuses = {source.status for source in sources}
                if summary.has_lost_source(messages) or "erased" in statuses:
                    await self._conversation.delete_message(summary.message.id)
                elif summary.fits(messages) and statuses <= {"unchanged"}:
                    return summary
        return None


def _collect_live_ids(messages: Sequence[Message]) -> set[str]:
    return {message.id for message in drop_summaries(messages) if not message.withdrawn}


def _are_live(ids: set[str], messages: Sequence[Message]) -> bool:
    return ids <= _collect_live_ids(messages)


def _take_last(stored: list[StoredItem], count: int) -> list[StoredItem]:
    return stored[-count:] if count else stored
