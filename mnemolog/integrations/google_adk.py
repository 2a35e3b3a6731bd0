"""A memory service for Google's Agent Development Kit, stored in mnemolog.

    from google.adk.runners import Runner
    from mnemolog.integrations.google_adk import MnemologMemoryService

    runner = Runner(..., memory_service=MnemologMemoryService("./memory"))

1. Each app is an agent and only searches its own memories. With `agent=`, several apps share theirs.
2. Each event with a text becomes a memory. A session may be added repeatedly; only new events are stored.
3. Deleting erases data. `Memory.forget` erases a user's data of all apps.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import starmap
from typing import Any

from google.adk.events import Event
from google.adk.memory.base_memory_service import BaseMemoryService, SearchMemoryResponse
from google.adk.memory.memory_entry import MemoryEntry
from google.adk.sessions import Session
from google.genai import types

from mnemolog.client import AsyncMemory, Conflict, ContextItem, Entry, Invalid, Memory, NotFound
from mnemolog.integrations._recall import recall_messages, search_with_pins
from mnemolog.integrations._shared import (
    find_by_id,
    find_by_key,
    map_concurrently,
    open_memory,
    remove_entry,
    repair_text,
    to_json_values,
)

_DEFAULT_ROLE = "user"
_HITS = 10


class MnemologMemoryService(BaseMemoryService):
    """The memories of all users of an app, in a folder or on a server."""

    def __init__(
        self,
        memory: Memory | AsyncMemory | str | os.PathLike[str] | None = None,
        *,
        token: str | None = None,
        agent: str | None = None,
        retire: bool = False,
        chats: bool = False,
    ) -> None:
        """`agent` keeps the memories; its default is the app's name. With `retire`, deleted ones can be restored.

        With `chats`, a search also finds messages of the conversations between the person and this agent.

        `memory` is a folder, a server's URL, or a `Memory` or `AsyncMemory` that the caller closes. Its default is in
        MNEMOLOG_URL and MNEMOLOG_TOKEN. Raises the errors of `AsyncMemory`.
        """
        self._memory, self._owns_memory = open_memory(memory, token)
        self._agent = agent
        self._retire = retire
        self._chats = chats

    async def add_session_to_memory(self, session: Session) -> None:
        """Store the new events of a session. Erase those that a rewind has taken back."""
        live_events = _drop_rewound(session.events)
        await self.add_events_to_memory(
            app_name=session.app_name, user_id=session.user_id, events=live_events, session_id=session.id
        )
        live_ids = {event.id for event in live_events}
        for event in session.events:
            if event.id not in live_ids and _extract_text(event.content).strip():
                await self.delete_memory(
                    app_name=session.app_name, user_id=session.user_id, memory_id=f"{session.id}/{event.id}"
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
        """Store the texts of events, each once."""
        shared_metadata = to_json_values(custom_metadata or {}) | _drop_empty(session=session_id)
        await map_concurrently(
            lambda event: self._add_event(event, user_id, self._agent or app_name, shared_metadata, session_id or ""),
            _select_speech(events),
        )

    async def add_memory(
        self,
        *,
        app_name: str,
        user_id: str,
        memories: Sequence[MemoryEntry],
        custom_metadata: Mapping[str, object] | None = None,
    ) -> None:
        """Store memories. An `id` names one of this person to replace, or becomes the key of a new one."""
        agent = self._agent or app_name
        for entry in memories:
            existing = await self._find(user_id, agent, entry.id)
            key = None if existing and existing.id == entry.id else entry.id or None
            metadata = to_json_values({**(custom_metadata or {}), **entry.custom_metadata})
            metadata |= _drop_empty(
                author=entry.author, role=entry.content.role, timestamp=entry.timestamp, memory_id=key
            )
            if existing:
                await self._memory.update(existing.id, text=_extract_text(entry.content), metadata=metadata)
            else:
                await self._memory.add(
                    _extract_text(entry.content),
                    user=user_id,
                    agent=agent,
                    key=key,
                    metadata=metadata,
                    created=_parse_past_time(entry.timestamp),
                )

    async def search_memory(self, *, app_name: str, user_id: str, query: str) -> SearchMemoryResponse:
        """Return the pinned memories, then the best others. A search for nothing finds nothing: a model may ask."""
        if not query.strip():
            return SearchMemoryResponse()
        agent = self._agent or app_name
        pins, hits = await search_with_pins(self._memory, query, user_id, agent, _HITS)
        messages = await recall_messages(self._memory, query, user_id, agent) if self._chats else []
        entries = [*map(_to_memory_entry, [*pins, *hits]), *starmap(_message_to_entry, messages)]
        return SearchMemoryResponse(memories=entries)

    async def delete_memory(self, *, app_name: str, user_id: str, memory_id: str | None = None) -> None:
        """Erase a memory of this user, if there is one with this id."""
        if entry := await self._find(user_id, self._agent or app_name, memory_id):
            await remove_entry(self._memory, entry, retire=self._retire)

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        if self._owns_memory:
            await self._memory.close()

    async def _add_event(
        self, event: Event, user: str, agent: str, shared_metadata: dict[str, Any], session: str
    ) -> None:
        """Store the text of an event, unless it is stored already.

        The memory's key prevents duplicates. The request's key prevents, for a day, that a deleted memory comes back
        when its session is added again.
        """
        key = f"{session}/{event.id}"
        idempotency_key = uuid.uuid5(uuid.NAMESPACE_URL, f"google-adk\n{user}\n{agent}\n{key}")
        try:
            await self._memory.add(
                _extract_text(event.content),
                user=user,
                agent=agent,
                key=key,
                metadata=shared_metadata
                | _drop_empty(author=event.author, role=event.content.role if event.content else None),
                expected=0,
                created=datetime.fromtimestamp(event.timestamp, UTC).isoformat(),
                idempotency_key=str(idempotency_key),
            )
        except (Conflict, NotFound):
            return  # it exists already, or has been deleted
        except Invalid as error:
            if "Idempotency-Key" not in str(error):  # else it was added before, with other metadata
                raise

    async def _find(self, user: str, agent: str, name: str | None) -> Entry | None:
        if not name:
            return None
        return await find_by_id(self._memory, user, agent, name) or await find_by_key(self._memory, user, agent, name)


def _select_speech(events: Sequence[Event]) -> list[Event]:
    """Return the events with words. An error's text is left out, and so is a question that got only an error."""
    spoken = [
        event for event in events if not (event.partial or _is_error(event)) and _extract_text(event.content).strip()
    ]
    answered_ids = {event.invocation_id for event in spoken if event.author != "user"}
    stopped_ids = {event.invocation_id for event in events if _is_error(event)} - answered_ids
    return [event for event in spoken if event.invocation_id not in stopped_ids]


def _is_error(event: Event) -> bool:
    """An answer that was cut off at the model's limit has an error's code, too."""
    return bool(event.error_code) and event.error_code != types.FinishReason.MAX_TOKENS


def _drop_rewound(events: Sequence[Event]) -> list[Event]:
    """Return the events that no rewind has taken back. A rewind can itself be taken back by a later one."""
    first_event_numbers: dict[str, int] = {}
    for number, event in enumerate(events):
        first_event_numbers.setdefault(event.invocation_id, number)
    live_events = []
    number = len(events) - 1
    while number >= 0:
        rewind_target = events[number].actions.rewind_before_invocation_id
        if rewind_target is None:
            live_events.append(events[number])
        else:
            number = min(number, first_event_numbers.get(rewind_target, number))
        number -= 1
    return live_events[::-1]


def _extract_text(content: types.Content | None) -> str:
    """Return the text of a content, without thoughts and calls of tools."""
    parts = (content.parts if content else None) or []
    return repair_text("\n".join(part.text for part in parts if part.text and not part.thought))


def _drop_empty(**fields: str | None) -> dict[str, str]:
    return {name: value for name, value in fields.items() if value}


def _parse_past_time(timestamp: str | None) -> str | None:
    """Return a time that a memory can have been created at, or None: ADK allows any text."""
    with suppress(ValueError, OverflowError):
        time = datetime.fromisoformat(timestamp or "")
        time = time if time.tzinfo else time.replace(tzinfo=UTC)
        if 0 <= time.timestamp() <= datetime.now(UTC).timestamp():
            return time.isoformat()
    return None


def _message_to_entry(message: ContextItem, text: str) -> MemoryEntry:
    return MemoryEntry(
        id=message.id,
        content=types.Content(role="user" if message.role == "user" else "model", parts=[types.Part(text=text)]),
        author=message.name or message.role,
        timestamp=message.created.isoformat(),
        custom_metadata={"conversation": message.conversation},
    )


def _to_memory_entry(entry: Entry) -> MemoryEntry:
    texts = {name: value for name, value in entry.metadata.items() if isinstance(value, str)}  # others write, too
    return MemoryEntry(
        id=entry.key if entry.key and texts.get("memory_id") == entry.key else entry.id,
        content=types.Content(role=texts.get("role", _DEFAULT_ROLE), parts=[types.Part(text=entry.text)]),
        author=texts.get("author"),
        timestamp=texts.get("timestamp", entry.created.isoformat()),
        custom_metadata=entry.metadata,
    )
