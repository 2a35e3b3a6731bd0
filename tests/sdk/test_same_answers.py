"""The same program returns the same results and scores on a folder and on each runtime's server."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from mnemolog.client import AsyncMemory, Conflict, NotFound
from tests.support.sdk.servers import Server

pytestmark = pytest.mark.sdk

TEXTS = (
    ("Ann prefers dark mode.", {"topic": "ui", "score": 3}),
    ("Ann lives in Graz and is vegetarian.", {"topic": "home", "score": 5}),
    ("Invoice INV-2024-0815 was paid on Monday.", {"topic": "money", "score": 8}),
    ("Ann mag dunkle Farben und Katzen.", {"topic": "ui", "score": 9}),
    ("アンさんは猫が好きです。", {"topic": "pets", "tags": ["cat", "home"]}),
    ("Ann parks the bicycle in the hall.", {}),
)
QUERIES = ("dark mode", "invoice 0815", "Katze", "猫", "where does Ann live?")
CONDITIONS: tuple[dict[str, Any] | None, ...] = (
    None,
    {"topic": "ui"},
    {"score": {"$gte": 5}},
    {"tags": "home"},
    {"topic": {"$ne": "ui"}},
)


async def program(memory: AsyncMemory) -> list[Any]:
    """Call the main operations, and return the results without ids and times."""
    said: list[Any] = []
    entries = [await memory.add(text, user="ann", metadata=metadata) for text, metadata in TEXTS]
    for where in CONDITIONS:
        said.append([entry.text for entry in await memory.list(user="ann", where=where)])
        for query in QUERIES:
            for mode in ("both", "meaning", "words"):
                hits = await memory.search(query, user="ann", where=where, mode=mode, limit=4)
                said.append([(hit.text, round(hit.score, 4), round(hit.similarity or 0, 4)) for hit in hits])
    await memory.update(entries[0].id, metadata={"topic": "mail"}, expected=1)
    await memory.update(entries[1].id, text="Ann lives in Oslo.")
    said += [
        [hit.text for hit in await memory.search("Ann lives", user="ann", where={"topic": topic})]
        for topic in ("mail", "ui", "home")
    ]
    said.append([(version.version, version.text) for version in await memory.history(entries[1].id)])
    with pytest.raises(Conflict):
        await memory.update(entries[0].id, text="late", expected=1)
    for name in ("Monday", "Tuesday", "Monday"):
        talk = memory.conversation(name, user="ann")
        await talk.add_many([{"role": "user", "text": f"hello {n}"} for n in range(30)])
    said.append([(one.name, one.messages) for one in await memory.conversations(user="ann")])
    said.append([(one.text, one.number) for one in await talk.messages(last=3)])
    said += await memory.people()
    await memory.delete(entries[2].id)
    said.append([entry.text for entry in await memory.list(user="ann")])
    forgotten = await memory.forget(user="ann")
    said.append((forgotten.agents, forgotten.spaces, forgotten.sessions, forgotten.events, forgotten.credentials))
    with pytest.raises(NotFound):
        await memory.get(entries[0].id)
    said += [await memory.people(), list(await memory.search("Ann", user="ann"))]
    return said


async def told(*where: Any, **how: Any) -> list[Any]:
    async with AsyncMemory(*where, **how) as memory:
        return await program(memory)


def test_folder_and_server_return_identical_results(
    small_server: Server, tenant: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = small_server.operate("tokens", "create", "--tenant", tenant)["token"]
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    here = asyncio.run(told(tmp_path / "memory"))
    assert len(here[1]) == 4
    assert asyncio.run(told(small_server.url, token=token)) == here
