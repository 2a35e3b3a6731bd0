"""Read a session's items as compaction has shortened them, and store a new summary.

The SDK compacts in two ways. Each reads the items, has OpenAI summarise them, and writes the result:

                                   reads with               writes with
    automatically, after a run     `take_snapshot`          the snapshot's `replace_suffix`
    a program's `run_compaction`   `read_for_compaction`    `replace_all`

A summary is encrypted, so nobody can remove a text from it. It is therefore stored and used only while all the messages
that OpenAI has seen are *live*: neither erased nor withdrawn. OpenAI may also summarise its own copy of the last
request. So the session reports each run's messages: it calls `read`, then `begin_run`, then `record_added`.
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
    """The items that automatic compaction may replace. It has the fields of the SDK's private `_CompactionSnapshot`."""

    items: list[Item]
    complete: bool
    replace_suffix: Callable[[int, list[Item]], Awaitable[bool]]
    # Only the SDK's own sessions with branches set these two.
    replacement_tail: None = None
    tail_id: None = None


class _Reading(NamedTuple):
    """All of a conversation's messages at one time, and the session's items that they give."""

    messages: list[Message]
    stored: list[StoredItem]


class CompactedHistory:
    """The items of one session object. OpenAI takes seconds to compact them, in which anybody may write or erase."""

    def __init__(self, memory: AsyncMemory, conversation: AsyncConversation) -> None:
        self._memory = memory
        self._conversation = conversation
        self._compaction_input: _Reading | None = None
        """What `read_for_compaction` has read, until `replace_all` replaces it."""
        self._read_ids: set[str] = set()
        """The live messages of the last read."""
        self._run_ids: set[str] = set()
        """The messages that the last run has sent to the model, or got from it."""

    async def read(self, last: int, *, for_model: bool = False) -> list[StoredItem]:
        """Return the last items, or all for 0."""
        # The last messages are enough if each of them is an item: none is a summary, and none is left out.
        if last:
            with suppress(Invalid):  # more, or larger, than one page holds
                messages = await self._conversation.messages(last=last)
                stored = list_items(drop_summaries(messages), for_model=for_model)
                if len(stored) == len(messages):
                    self._read_ids = _collect_live_ids(messages)
                    return stored

        reading = await self._read_all(for_model=for_model)
        return _take_last(reading.stored, last)

    def begin_run(self) -> None:
        """Record that a run begins with the items that were read last."""
        self._run_ids = set(self._read_ids)

    def record_added(self, messages: Iterable[Message]) -> None:
        """Record the messages that a run has added."""
        self._run_ids |= {message.id for message in messages}

    def reset(self) -> None:
        """Drop what is known of the last run, as the SDK does when a program removes items."""
        self._compaction_input = None
        self._read_ids = set()
        self._run_ids = set()

    async def read_for_compaction(self, last: int) -> list[Item]:
        """Return the last items, or all for 0, and keep this reading for `replace_all`."""
        self._compaction_input = await self._read_all()
        return [item for _, item in _take_last(self._compaction_input.stored, last)]

    async def replace_all(self, items: list[Item]) -> None:
        """Store `items` as the summary of all that `read_for_compaction` has read."""
        reading = self._compaction_input or await self._read_all()
        self._compaction_input = None
        if not _are_live(self._run_ids, reading.messages):
            _log.warning("the session is not compacted until its next run, because messages were undone or erased")
            return

        # OpenAI's copy of the last request has a recalled context, whose sources the last reply names.
        replies = [message for message in drop_summaries(reading.messages) if message.role == "assistant"]
        await self._store(items, reading, replies[-1:])

    async def take_snapshot(self, limit: int, *, has_context: bool) -> Snapshot:
        """Return at most `limit` of the last items, for automatic compaction.

        The SDK compacts only items that the model got unchanged. So the last turn is left out if it `has_context`.
        """
        reading = await self._read_all()
        items = [item for _, item in reading.stored]
        end = (find_question(items) or 0) if has_context else len(items)
        start = max(end - limit, 0)

        async def replace_suffix(kept_count: int, compacted: list[Item]) -> bool:
            before = items[: start + kept_count]
            after = items[end:]
            return await self._store([*before, *compacted, *after], reading, replies=[])

        # For an incomplete snapshot, the SDK sends these items, and does not refer to OpenAI's copy of the request.
        has_all_items = start == 0 and end == len(items)
        is_complete = has_all_items and _are_live(self._run_ids, reading.messages)
        return Snapshot(items[start:end], is_complete, replace_suffix)

    async def _store(self, items: list[Item], reading: _Reading, replies: Sequence[Message]) -> bool:
        """Store `items` as the summary of a reading. Return False if it is too large, or a message is no longer live.

        The summary names the sources of `replies` and of the previous summary, so that their erasure reaches it.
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
        """Return the newest valid summary. On the way, erase those that may have erased text."""
        summaries = filter(None, map(Summary.parse, messages))
        for summary in sorted(summaries, key=lambda summary: -summary.message.number):
            # Another reader may have erased it. Under a legal hold, or without the right to erase, it is skipped.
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
    """Return the last items, or all for 0."""
    return stored[-count:] if count else stored
