"""Store the events of one session, as messages or as memories.

ADK adds the whole session after each turn. A sync marker for each event prevents erased events from being stored again.

A *ref* is the event id stored with a message, and a *sync marker* records that a ref was stored. A message is *gone* if
it was undone or erased.
"""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from google.adk.events import Event

from mnemolog.client import AsyncMemory, Conflict, NotFound, turns
from mnemolog.integrations._shared import find_by_key, make_ref, map_concurrently, split_batches, suppress_spent_key
from mnemolog.integrations.google_adk.events import describe_event, extract_text, has_words
from mnemolog.integrations.google_adk.searches import SearchLog

_NO_SESSION = "events"
"""The conversation name for events added without a session id."""


class SessionWriter:
    """Stores each event of a session exactly once."""

    def __init__(self, memory: AsyncMemory, user: str, agent: str, session_id: str | None) -> None:
        self._memory = memory
        self._user = user
        self._agent = agent
        self._session_id = session_id or ""
        self._address = {"name": session_id or _NO_SESSION, "user": user, "agent": agent}

    async def store_messages(
        self, events: Sequence[Event], metadata: Mapping[str, Any], searches: SearchLog, rewound: Sequence[Event]
    ) -> int:
        """Store events as messages and withdraw the `rewound` ones. Return how many were already undone or erased."""
        earlier, new = await self._split_unknown(events)
        earlier_ids = {event.id for event in earlier}
        given = searches.find_given(self._user, self._agent, self._address["name"], events)
        # The whole session is sent after each turn, so omit the sources of answers that are already stored.
        stored_ids = {event.id for event in events if has_words(event)} - {event.id for event in new}

        messages = []
        distinct_events = {event.id: event for event in events}
        for event in distinct_events.values():
            sources = None if event.id in stored_ids else given.get(event.id)
            was_stored = event.id in earlier_ids
            messages += [{**message, "was_stored": was_stored} for message in describe_event(event, metadata, sources)]

        rewound_refs = [message["ref"] for event in rewound for message in describe_event(event, {})]
        for refs in split_batches(rewound_refs, turns.MAX_SYNC_MESSAGES):
            await self._memory.send(turns.sync([], discarded=refs, **self._address))

        # `is_whole` is needed to cancel a rewind, so only set it if the session has rewinds. If it were always set, an
        # outdated copy of the session would be mistaken for a fork.
        states = await self._sync(messages, store=True, is_whole=bool(rewound))
        return sum(synced.state == "gone" for synced in states)

    async def store_memories(self, events: Sequence[Event], metadata: Mapping[str, Any]) -> None:
        """Store the events as memories sequentially, so that a failure leaves no gaps."""
        earlier, new = await self._split_unknown(events)
        for event in new:
            await self._add_memory(event, metadata)
        # Record the events as synced. `was_stored` prevents the stubs from being stored as messages.
        await self._sync([_make_stub(event) | {"was_stored": True} for event in (*earlier, *new)], store=True)

    def make_key(self, event: Event) -> str:
        """Return the key of an event's memory."""
        return f"{self._session_id}/{event.id}"

    async def _split_unknown(self, events: Sequence[Event]) -> tuple[list[Event], list[Event]]:
        """Split the text events that have no sync marker into already stored and new ones.

        Releases up to 0.3.0 wrote no markers, so any event before the last one with a memory counts as stored.
        """
        spoken = [*{event.id: event for event in events if has_words(event)}.values()]
        states = await self._sync([*map(_make_stub, spoken)])
        unknown = [event for event, synced in zip(spoken, states, strict=True) if synced.state == "unknown"]
        entries = await map_concurrently(
            lambda event: find_by_key(self._memory, self._user, self._agent, self.make_key(event)), unknown
        )
        end = max((place + 1 for place, entry in enumerate(entries) if entry), default=0)
        return unknown[:end], unknown[end:]

    async def _sync(
        self, messages: Sequence[Mapping[str, Any]], *, store: bool = False, is_whole: bool = False
    ) -> list[turns.HeldState]:
        """Sync messages in batches, and return their states. Only the last batch can detect a fork."""
        states: list[turns.HeldState] = []
        for batch in split_batches(messages, turns.MAX_SYNC_MESSAGES):
            is_last = len(states) + len(batch) == len(messages)
            request = turns.sync(batch, store=store, is_whole=is_whole and is_last, **self._address)
            page = await self._memory.send(request)
            states += page
        return states

    async def _add_memory(self, event: Event, metadata: Mapping[str, Any]) -> None:
        """Store an event as a memory.

        For 24 hours after the write, the idempotency key prevents it from being stored again, even if all of the user's
        data is erased.
        """
        key = self.make_key(event)
        idempotency_key = uuid.uuid5(uuid.NAMESPACE_URL, f"google-adk\n{self._user}\n{self._agent}\n{key}")
        fields = {"author": event.author, "role": event.content.role if event.content else None}
        with suppress(Conflict, NotFound), suppress_spent_key():  # The memory may already exist, or have been deleted.
            await self._memory.add(
                extract_text(event.content),
                user=self._user,
                agent=self._agent,
                key=key,
                metadata={**metadata, **{name: value for name, value in fields.items() if value}},
                expected=0,
                created=datetime.fromtimestamp(event.timestamp, UTC).isoformat(),
                idempotency_key=str(idempotency_key),
            )


def _make_stub(event: Event) -> dict[str, Any]:
    """Build a placeholder message that `sync` matches only by its ref.

    It has the `user` role, so that its sync state doesn't depend on other messages.
    """
    return {"role": "user", "text": "[message]", "ref": make_ref(event.id), "is_new": True}
