"""The ADK memory service, and the conversion of its search results."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from google.adk.events import Event
from google.adk.memory.base_memory_service import BaseMemoryService, SearchMemoryResponse
from google.adk.memory.memory_entry import MemoryEntry
from google.adk.sessions import Session
from google.genai import types

from mnemolog.client import AsyncMemory, ContextItem, Entry, Invalid, Memory, NotFound
from mnemolog.domain.sharing import SHARED_LABEL
from mnemolog.integrations._recall import check_timezone, find_memories, localize, recall_messages
from mnemolog.integrations._shared import find_by_id, find_by_key, is_id, open_memory, remove_entry, to_json_values
from mnemolog.integrations.google_adk.events import drop_rewound, extract_text, has_words, select_accepted
from mnemolog.integrations.google_adk.searches import SearchLog
from mnemolog.integrations.google_adk.sessions import SessionWriter

_log = logging.getLogger("mnemolog.integrations")
_GONE_WARNING = (
    "an ADK session has events that were undone or erased, or stored as memories. A memory service cannot change a "
    "session, so its model still gets them; delete the session or rewind it. This warning is not repeated."
)
_DEFAULT_ROLE = "user"
_HITS = 10


class MnemologMemoryService(BaseMemoryService):
    """An ADK memory service, backed by a data folder or server.

    With `as_conversations`, the session id is used as the conversation name:

    - Events are never stored twice, even after an erasure. Errors are skipped, as are questions that only produced an
      error.
    - Answers record the results of `preload_memory` and `load_memory`, so that an undo can withdraw answers that repeat
      them. You must use the same service object for searching and storing; it remembers the last 10,000 searches.
    - Results can include the current session, because ADK does not identify it. Irrelevant and withdrawn messages are
      excluded, and outdated messages include their corrections.
    - Events more than an hour old keep their timestamps and count as imported, so background learning skips them.

    Otherwise, every event with text becomes a memory. This includes answers that repeat erased text, so delete any
    sessions that contain such text. Enabling `as_conversations` later does not convert existing memories.
    """

    def __init__(
        self,
        memory: Memory | AsyncMemory | str | os.PathLike[str] | None = None,
        *,
        token: str | None = None,
        agent: str | None = None,
        retire: bool = False,
        chats: bool = False,
        as_conversations: bool = False,
        timezone: str | Callable[[str], str | None] | None = None,
    ) -> None:
        """`agent` owns the memories, and defaults to the app name. With `retire`, deleted memories can be restored.

        `chats` includes the user's conversations with this agent in searches. `as_conversations` stores sessions as
        conversations, and implies `chats`. `timezone` is an IANA time zone, or a function that returns it for a user
        id.

        `memory` is a data folder, a server URL, or a client that you close yourself. The defaults come from
        MNEMOLOG_URL and MNEMOLOG_TOKEN. Raises the same errors as `AsyncMemory`.
        """
        self._find_timezone = check_timezone(timezone)
        self._memory, self._owns_memory = open_memory(memory, token)
        self._agent = agent
        self._retire = retire
        self._chats = chats or as_conversations
        self._as_conversations = as_conversations
        self._searches = SearchLog()
        self._has_warned = False

    async def add_session_to_memory(self, session: Session) -> None:
        """Store a session's new events. For rewound events, withdraw their messages and erase their memories."""
        live_events = drop_rewound(session.events)
        live_ids = {event.id for event in live_events}
        rewound = [event for event in session.events if event.id not in live_ids]

        writer = SessionWriter(self._memory, session.user_id, self._agent or session.app_name, session.id)
        if self._as_conversations and rewound:
            await self._store_messages(writer, live_events, {}, rewound)
        else:
            await self.add_events_to_memory(
                app_name=session.app_name, user_id=session.user_id, events=live_events, session_id=session.id
            )

        for event in filter(has_words, rewound):
            await self.delete_memory(
                app_name=session.app_name, user_id=session.user_id, memory_id=writer.make_key(event)
            )

    async def add_events_to_memory(
        self,
        *,
        app_name: str,
        user_id: str,
        events: Sequence[Event],
        session_id: str | None = None,
        custom_metadata: Mapping[str, object] | None = None,
    ) -> None:
        """Store events. Events that are already stored are skipped."""
        metadata = to_json_values(custom_metadata or {})
        writer = SessionWriter(self._memory, user_id, self._agent or app_name, session_id)
        if self._as_conversations:
            await self._store_messages(writer, events, metadata)
        else:
            await writer.store_memories(select_accepted(events), metadata | _drop_empty(session=session_id))

    async def add_memory(
        self,
        *,
        app_name: str,
        user_id: str,
        memories: Sequence[MemoryEntry],
        custom_metadata: Mapping[str, object] | None = None,
    ) -> None:
        """Store memories.

        If an entry's `id` is the id or key of one of this user's memories for this agent, that memory is replaced.
        Otherwise the id becomes the new memory's key.
        """
        agent = self._agent or app_name
        for entry in memories:
            existing = await self._find(user_id, agent, entry.id)
            key = None if existing and existing.id == entry.id else entry.id or None
            metadata = to_json_values({**(custom_metadata or {}), **entry.custom_metadata})
            metadata |= _drop_empty(
                author=entry.author, role=entry.content.role, timestamp=entry.timestamp, memory_id=key
            )

            if existing:
                await self._memory.update(existing.id, text=extract_text(entry.content), metadata=metadata)
            else:
                await self._memory.add(
                    extract_text(entry.content),
                    user=user_id,
                    agent=agent,
                    key=key,
                    metadata=metadata,
                    created=_parse_past_time(entry.timestamp),
                )

    async def search_memory(self, *, app_name: str, user_id: str, query: str) -> SearchMemoryResponse:
        """Return pinned memories, followed by the best matches. A blank query matches nothing.

        Shared memories come next, with the author "shared memory", followed by messages if `chats` is enabled.
        """
        if not query.strip():
            return SearchMemoryResponse()

        agent = self._agent or app_name
        pins, hits, shared = await find_memories(self._memory, query, user_id, agent, _HITS)
        timezone = self._find_timezone(user_id)
        messages = await recall_messages(self._memory, query, user_id, agent, timezone) if self._chats else []
        if self._as_conversations:
            self._searches.record(user_id, agent, query, [*pins, *hits, *shared, *(message for message, _ in messages)])

        entries = [_to_memory_entry(entry, timezone) for entry in (*pins, *hits)]
        entries += [_shared_to_entry(item, timezone) for item in shared]
        return SearchMemoryResponse(memories=entries + [_message_to_entry(*found, timezone) for found in messages])

    async def delete_memory(self, *, app_name: str, user_id: str, memory_id: str | None = None) -> None:
        """Erase a memory of this user, if there is one with this id.

        With `as_conversations`, the id can also refer to a message from a search result. Passing a message id raises
        Invalid if `retire` is set, because messages cannot be retired.
        """
        agent = self._agent or app_name
        if entry := await self._find(user_id, agent, memory_id):
            await remove_entry(self._memory, entry, retire=self._retire)
        elif self._as_conversations and memory_id and is_id(memory_id):
            with suppress(NotFound):
                message = await self._memory.get_message(memory_id)
                conversation = self._memory.conversation(message.conversation, user=user_id, agent=agent)
                if self._retire and (message.user, message.agent) == (user_id, agent):
                    detail = "a message cannot be retired; undo it, or erase it with `delete_message`"
                    raise Invalid(detail)
                await conversation.delete_message(memory_id)  # Raises NotFound if the message has a different owner.

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        if self._owns_memory:
            await self._memory.close()

    async def _store_messages(
        self, writer: SessionWriter, events: Sequence[Event], metadata: Mapping[str, Any], rewound: Sequence[Event] = ()
    ) -> None:
        gone_count = await writer.store_messages(select_accepted(events), metadata, self._searches, rewound)
        if gone_count and not self._has_warned:
            self._has_warned = True
            _log.warning(_GONE_WARNING)

    async def _find(self, user: str, agent: str, name: str | None) -> Entry | None:
        if not name:
            return None
        return await find_by_id(self._memory, user, agent, name) or await find_by_key(self._memory, user, agent, name)


def _drop_empty(**fields: str | None) -> dict[str, str]:
    return {name: value for name, value in fields.items() if value}


def _parse_past_time(timestamp: str | None) -> str | None:
    """Return the ISO timestamp if it lies between 1970 and now, or else None. ADK allows any text here."""
    with suppress(ValueError, OverflowError):
        time = datetime.fromisoformat(timestamp or "")
        time = time if time.tzinfo else time.replace(tzinfo=UTC)
        if 0 <= time.timestamp() <= datetime.now(UTC).timestamp():
            return time.isoformat()
    return None


def _message_to_entry(message: ContextItem, text: str, timezone: str | None) -> MemoryEntry:
    return MemoryEntry(
        id=message.id,
        content=types.Content(role="user" if message.role == "user" else "model", parts=[types.Part(text=text)]),
        author=message.name or message.role,
        timestamp=localize(message.created, timezone).isoformat(),
        custom_metadata={"conversation": message.conversation},
    )


def _shared_to_entry(item: ContextItem, timezone: str | None) -> MemoryEntry:
    return MemoryEntry(
        id=item.id,
        content=types.Content(role=_DEFAULT_ROLE, parts=[types.Part(text=item.text)]),
        author=SHARED_LABEL,
        timestamp=localize(item.created, timezone).isoformat(),
        custom_metadata={"shared": True},
    )


def _to_memory_entry(entry: Entry, timezone: str | None) -> MemoryEntry:
    # Other writers may have stored any type of metadata, so keep only the strings.
    texts = {name: value for name, value in entry.metadata.items() if isinstance(value, str)}
    return MemoryEntry(
        id=entry.key if entry.key and texts.get("memory_id") == entry.key else entry.id,
        content=types.Content(role=texts.get("role", _DEFAULT_ROLE), parts=[types.Part(text=entry.text)]),
        author=texts.get("author"),
        timestamp=texts.get("timestamp", localize(entry.created, timezone).isoformat()),
        custom_metadata=entry.metadata,
    )
