"""A memory store for Strands agents, backed by mnemolog.

    from strands import Agent
    from strands.memory import MemoryManager
    from mnemolog.integrations.strands import MnemologMemoryStore

    agent = Agent(memory_manager=MemoryManager(stores=[MnemologMemoryStore("./memory", user="ann")]))

1. Identical texts are stored only once, because the framework may write the same extracted text again.
2. The agent gets a tool that erases a memory by the id from a search result.
"""

from __future__ import annotations

import hashlib
import logging
import os
import re
from collections.abc import Callable
from itertools import chain, zip_longest
from typing import Any

from strands import tool
from strands.memory.types import MemoryEntry, MemoryStore, SearchOptions
from strands.types.tools import AgentTool

from mnemolog.client import AsyncMemory, ContextItem, Entry, Hit, Invalid, Memory
from mnemolog.domain.sharing import SHARED_LABEL
from mnemolog.integrations._recall import check_timezone, find_memories, localize, recall_messages
from mnemolog.integrations._shared import (
    MAX_HITS,
    find_by_id,
    find_by_key,
    open_memory,
    remove_entry,
    repair_text,
    to_json_values,
)

_log = logging.getLogger("mnemolog.integrations")
_DEFAULT_HITS = 10
_MAX_TOOL_NAME = 64
_RETIRE_DESCRIPTION = "Remove something from memory, when the user asks to forget it. It can be restored for a while."


class MnemologMemoryStore(MemoryStore):
    """A Strands memory store for one user, backed by a data folder or server.

    The store adds a `delete_from_memory` tool, and deduplicates identical memories. It does not record conversations or
    answer sources, so `chats` only finds conversations that were imported or stored by another program. Irrelevant and
    withdrawn messages are excluded, and outdated messages include their corrections.
    """

    def __init__(  # noqa: PLR0913 -- named after the framework's fields
        self,
        memory: Memory | AsyncMemory | str | os.PathLike[str] | None = None,
        *,
        user: str,
        token: str | None = None,
        agent: str = "assistant",
        name: str = "memory",
        description: str | None = None,
        max_search_results: int | None = None,
        writable: bool = True,
        extraction: Any = None,
        retire: bool = False,
        chats: bool = False,
        timezone: str | Callable[[], str | None] | None = None,
    ) -> None:
        """`user` owns the memories. With `retire`, deleted memories can be restored.

        `chats` includes the user's conversations with this agent in searches. Message dates use `timezone`, which is an
        IANA name or a function called for each search. The arguments from `name` to `extraction` work as in other
        Strands stores.

        `memory` is a data folder, a server URL, or a client that you close yourself. The defaults come from
        MNEMOLOG_URL and MNEMOLOG_TOKEN. Raises the same errors as `AsyncMemory`, including Invalid.
        """
        if not name.strip():
            message = "name must not be empty"
            raise Invalid(message)
        _check_limit(max_search_results)
        self._find_timezone = check_timezone(timezone)
        self.name = name
        self.description = description
        self.max_search_results = max_search_results
        self.writable = writable
        self.extraction = extraction
        self._memory, self._owns_memory = open_memory(memory, token)
        self._user = user
        self._agent = agent
        self._retire = retire
        self._chats = chats
        self._has_warned_of_pins = False

    async def search(self, query: str, options: SearchOptions | None = None) -> list[MemoryEntry]:
        """Return pinned memories, followed by the best matches, up to the limit. Raises Invalid.

        Each result's metadata contains an id and score. Matching shared memories and messages are interleaved with the
        user's memories.
        """
        limit = (options or {}).get("max_search_results")
        _check_limit(limit)
        if not query.strip():
            return []

        limit = min(limit or self.max_search_results or _DEFAULT_HITS, MAX_HITS)  # a model chooses it
        pins, hits, shared = await find_memories(self._memory, query, self._user, self._agent, limit)
        pin_count = len(pins) + sum(item.pinned for item in shared)
        if pin_count >= limit and not self._has_warned_of_pins:
            self._has_warned_of_pins = True
            message = "%d memories are pinned, but Strands requests only %d; raise `max_entries` to include them all"
            _log.warning(message, pin_count, limit)

        pinned = [*map(_to_memory_entry, pins), *(_shared_to_entry(item) for item in shared if item.pinned)]
        kinds = [
            [*map(_to_memory_entry, hits)],
            [_shared_to_entry(item) for item in shared if not item.pinned],
            await self._search_chats(query) if self._chats else [],
        ]
        # Interleave the different kinds of results, because their scores are not comparable.
        return pinned + [entry for entry in chain(*zip_longest(*kinds)) if entry is not None][:limit]

    async def add(self, content: str, metadata: dict[str, Any] | None = None) -> Entry:
        """Store a text.

        For a duplicate, only the metadata is replaced (if given), so that any correction is preserved. Raises Invalid.
        """
        if not self.writable:
            message = f"{self.name}: this store is not writable; create it with writable=True"
            raise Invalid(message)
        if not content.strip():
            message = "content must not be empty"
            raise Invalid(message)

        content = repair_text(content)
        metadata = metadata and to_json_values(metadata)
        # Also look for the unstripped text, which earlier releases used for the key.
        for spelling in dict.fromkeys([content, content.strip()]):
            key = f"strands/{hashlib.sha256(spelling.encode()).hexdigest()}"
            if entry := await find_by_key(self._memory, self._user, self._agent, key):
                return (
                    entry
                    if metadata in (None, entry.metadata)
                    else await self._memory.update(entry.id, metadata=metadata)
                )
        # `key` is now the hash of the stripped text, since the loop tried that last.
        return await self._memory.add(content, user=self._user, agent=self._agent, key=key, metadata=metadata)

    def get_tools(self) -> list[AgentTool]:
        """Return the tool that erases memories, if the agent may write."""
        decorate = tool(name=_name_tool(self.name), description=_RETIRE_DESCRIPTION if self._retire else None)
        return [decorate(self._delete)] if self.writable else []

    async def close(self) -> None:
        """Close the memory, unless the caller provided it."""
        if self._owns_memory:
            await self._memory.close()

    async def _search_chats(self, query: str) -> list[MemoryEntry]:
        timezone = self._find_timezone()
        return [
            MemoryEntry(
                f"{item.name or item.role} said on {localize(item.created, timezone).date()}: {text}",
                metadata={"conversation": item.conversation},
            )
            for item, text in await recall_messages(self._memory, query, self._user, self._agent, timezone)
        ]

    async def _delete(self, memory_id: str) -> str:
        """Erase something from memory for good, when the user asks to forget it.

        Args:
            memory_id: The `id` in the metadata of what a search has found.
        """
        entry = await find_by_id(self._memory, self._user, self._agent, memory_id)
        if entry is None:
            return "There is no memory with this id: search again."
        await remove_entry(self._memory, entry, retire=self._retire)
        return "It is removed." if self._retire else "It is erased."


def _to_memory_entry(entry: Entry) -> MemoryEntry:
    score = entry.score if isinstance(entry, Hit) else 0.0
    return MemoryEntry(entry.text, metadata={**entry.metadata, "id": entry.id, "score": score})


def _shared_to_entry(item: ContextItem) -> MemoryEntry:
    return MemoryEntry(f"{SHARED_LABEL}: {item.text}", metadata={"id": item.id, "score": 0.0, "shared": True})


def _name_tool(store: str) -> str:
    """Return a tool name that models accept. If the store's name had to be changed, a hash keeps it unique."""
    name = f"delete_from_{store}"
    valid = re.sub(r"[^A-Za-z0-9_-]+", "_", name)[:_MAX_TOOL_NAME]
    return name if valid == name else f"{valid[: _MAX_TOOL_NAME - 7]}_{hashlib.sha256(name.encode()).hexdigest()[:6]}"


def _check_limit(limit: int | None) -> None:
    if limit is not None and limit < 1:
        message = f"max_search_results must be at least 1, not {limit}"
        raise Invalid(message)
