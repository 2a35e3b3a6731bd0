"""Read a session's items as compaction has shortened them, and store a new summary."""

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
    """The items that automatic compaction may replace. It has the fields of the SDK's private `_CompactionSnapshot`."""

    items: list[Item]
    complete: bool
    replace_suffix: Callable[[int, list[Item]], Awaitable[bool]]
    # Only the SDK's own sessions with branches set these two.
    replacement_tail: None = None
    tail_id: None = None


class _Reading(NamedTuple):
    messages: list[Message]
    stored: list[StoredItem]


class CompactedHistory:
    """The items of one session object. OpenAI takes seconds to compact them, in which anybody may write or erase."""

    def __init__(self, memory: AsyncMemory, conversation: AsyncConversation) -> None:
        self._memory = memory
        self._conversation = conversation
        self._offered: _Reading | None = None
        """What the SDK has last read in order to compact it."""
        self._read_ids: set[str] = set()
        self._run_ids: set[str] = set()
        """The messages of the last run's requests. OpenAI may compact its own copy of those."""

    async def read(self, last: int, *, for_model: bool = False) -> list[StoredItem]:
        """Return the last items, or all for 0."""
        if last:
            with suppress(Invalid):  # more, or larger, than one page holds
                messages = await self._conversation.messages(last=last)
                stored = list_items(drop_summaries(messages), for_model=for_model)
                if len(stored) == len(messages):
                    self._read_ids = _list_standing_ids(messages)
                    return stored
        return (await self._read_all(for_model=for_model)).stored[-last:]

    def begin_run(self) -> None:
        """Note that a run begins with the items that were read last."""
        self._run_ids = set(self._read_ids)

    def note_added(self, messages: Iterable[Message]) -> None:
        """Note the messages that a run has added."""
        self._run_ids |= {message.id for message in messages}

    def reset(self) -> None:
        """Drop what is known of the last run, as the SDK does when a program removes items."""
        self._offered, self._read_ids, self._run_ids = None, set(), set()

    async def offer(self, last: int) -> list[Item]:
        """Return the last items, or all for 0, which `replace_all` may then replace."""
        self._offered = await self._read_all()
        return [item for _, item in self._offered.stored[-last:]]

    async def replace_all(self, items: list[Item]) -> None:
        """Let items stand for the offered ones. They may stem from the last request, and so rest on its context."""
        reading, self._offered = self._offered or await self._read_all(), None
        if not self._run_ids <= _list_standing_ids(reading.messages):
            _log.warning("the session is not compacted until its next run, because messages were undone or erased")
            return

        replies = [message for message in drop_summaries(reading.messages) if message.role == "assistant"]
        await self._store(items, reading, replies[-1:])

    async def take_snapshot(self, limit: int, *, has_context: bool) -> Snapshot:
        """Return the last items for automatic compaction.

        The SDK compacts only items that the model got exactly so. A turn that `has_context` therefore stays outside.
        """
        reading = await self._read_all()
        items = [item for _, item in reading.stored]
        end = (find_question(items) or 0) if has_context else len(items)
        start = max(end - limit, 0)

        async def replace_suffix(place: int, output: list[Item]) -> bool:
            return await self._store([*items[: start + place], *output, *items[end:]], reading, [])

        # For an incomplete snapshot, the SDK sends these items, and does not refer to OpenAI's copy of the request.
        is_complete = end - start == len(items) and self._run_ids <= _list_standing_ids(reading.messages)
        return Snapshot(items[start:end], is_complete, replace_suffix)

    async def _store(self, items: list[Item], reading: _Reading, replies: Sequence[Message]) -> bool:
        """Store a summary with the sources of `replies` and of the summary before it, unless it is void already."""
        if not _list_standing_ids(reading.messages) <= _list_standing_ids(await self._conversation.messages()):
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
        self._read_ids = _list_standing_ids(messages)

        stored = [entry for entry in list_items(messages, for_model=for_model) if not is_summary(entry.message)]
        stored = add_lost_calls(stored, messages)
        summary = await self._find_summary(messages)
        return _Reading(messages, summary.shorten(stored) if summary else stored)

    async def _find_summary(self, messages: Sequence[Message]) -> Summary | None:
        """Return the newest summary that still holds. On the way, erase those that may have erased text."""
        summaries = filter(None, map(Summary.parse, messages))
        for summary in sorted(summaries, key=lambda summary: -summary.message.number):
            # Another reader may have erased it. Under a legal hold, or without the right to erase, it is only void.
            with suppress(NotFound, Conflict, NotAllowed):
                sources = await self._memory.given(summary.message.id) if summary.message.given else []
                statuses = {source.status for source in sources}
                if summary.has_lost_source(messages) or "erased" in statuses:
                    await self._conversation.delete_message(summary.message.id)
                elif summary.fits(messages) and statuses <= {"unchanged"}:
                    return summary
        return None


def _list_standing_ids(messages: Sequence[Message]) -> set[str]:
    return {message.id for message in drop_summaries(messages) if not message.withdrawn}
