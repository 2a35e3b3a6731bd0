"""The readers that inspect a user's data after each step. A chat prompt's reader is named after its chat."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import NamedTuple

from anthropic.lib.tools import ToolError

from tests.support.laws import adapters
from tests.support.laws.oracle import View
from tests.support.laws.story import EVERYTHING, Story
from tests.support.laws.words import Word, find_words


class Reader(NamedTuple):
    """One way to read a user's data.

    - `after`: it shows nothing until one of these rows has run.
    - `agrees_with`: the reader that must show the same words.
    - `is_partial`: it shows only a subset, such as the best matches, so only bans apply.
    """

    view: View
    read: Callable[[Story], object]
    after: Collection[str] = ()
    agrees_with: str | None = None
    is_partial: bool = False


def read_all(story: Story) -> dict[str, set[Word]]:
    """Return the words that each reader shows. Readers with the same function share its output."""
    outputs = {}
    shown = {}
    for name, reader in READERS.items():
        if reader.read not in outputs:
            has_begun = not reader.after or any(row in reader.after for row in story.rows.values())
            outputs[reader.read] = reader.read(story) if has_begun else ""
        shown[name] = find_words(outputs[reader.read], with_outdated=reader.view in View.PAST | View.STORE)
    return shown


def _recall(story, query=None, **options):
    return story.me.context(query or story.query, agent=story.agent, **options).text


def _peek(story, chat, **options):
    """Return a chat's prompt, using a pending question that is never accepted."""
    return story.chat(chat).begin_turn(story.query, pending=True, **options).messages


def _read_home(story):
    return _peek(story, "home", window=8_000, **adapters.NO_RECALL)


def _read_session(story):
    return story.store.wait(adapters.open_session(story).get_items())


def _recall_all(story):
    return _recall(story, **EVERYTHING)


def _recall_public(story):
    return _recall(story, where={"private": {"$ne": True}, "sensitive": {"$ne": True}}, **EVERYTHING)


def _recall_unasked(story):
    """Return the context for an unrelated query. Only a real embedding model adds the user's statements to it."""
    return "" if story.store.model == "hashing" else _recall(story, "Suggest a recipe for tonight.")


def _search_memories(story):
    return story.me.search(story.query, agent=story.agent, limit=50)


def _search_messages(story):
    return [hit.text for hit in story.me.search_messages(story.query, agent=story.agent, limit=50)]


def _search_mcp(story):
    return adapters.call_mcp(story, "search_memories", query=story.query)


def _view_files(story):
    files = []
    for thing in story.things:
        with suppress(ToolError):
            files.append(adapters.call_claude_tool(story, command="view", path=f"/memories/{thing.topic}"))
    return files


def _read_events(story):
    return [story.me.session(session.name).events() for session in story.me.sessions()]


def _list_and_count_events(story):
    events = story.me.events()
    assert story.me.count_events(by="type") == Counter(event.type for event in events)
    return events


def _query_events_by_type(story):
    """Read the index of the whole tenant, which other stories share."""
    return [event for event in story.memory.events(type="noted") if event.user == story.user]


def _query_events_by_content(story):
    """Find every event through a condition, in the sessions that the list of all users' sessions has."""
    sessions = story.memory.sessions(where={"user": story.user})
    where = {"type": {"$ne": "absent"}}
    return [story.me.session(session.name).events(where=where, order="newest")[::-1] for session in sessions]


def _follow_events(story):
    return story.store.follower.catch_up().list_events(story.user)


def _read_evidence(story):
    """Return the shared memories in the context of the user's answers. The export only contains their ids."""
    answers = [record for record in story.export_records() if record.get("given")]
    words = find_words([list(story.memory.given(answer["id"])) for answer in answers])
    return [str(thing.fact) for thing in story.things if thing.is_shared and thing.fact in words]


def _read_instructions(story):
    return [message.metadata.get("mnemolog.system") for message in story.memory.replay(user=story.user).messages]


_RECORDING = ("recorded", "recorded in batch", "recorded as model", "recorded by two sources", "recorded late")
_RECORDING += ("recorded with metadata",)
READERS = {
    "small talk": Reader(View.PINS, lambda story: _recall(story, "Hello!", statements=False)),
    "list": Reader(View.LIST, lambda story: story.me.list(agent=story.agent)),
    "search": Reader(View.LIST, _search_memories, agrees_with="list"),
    "MCP list": Reader(View.HITS, lambda story: adapters.call_mcp(story, "list_memories"), agrees_with="MCP search"),
    "LangGraph": Reader(View.LIST, adapters.list_langgraph_items, is_partial=True),
    "Claude": Reader(View.LIST, _view_files, after=["filed by claude"], is_partial=True),
    "MCP search": Reader(View.HITS, _search_mcp),
    "ADK": Reader(View.HITS, adapters.search_adk, agrees_with="MCP search"),
    "Strands": Reader(View.HITS, adapters.search_strands, agrees_with="MCP search"),
    "context": Reader(View.CONTEXT, _recall_all),
    "new chat": Reader(View.CONTEXT, lambda story: _peek(story, "new", **EVERYTHING), agrees_with="context"),
    "public context": Reader(View.PUBLIC, _recall_public, after=["confided", "marked"]),
    "whole context": Reader(View.PAST, _recall_all),
    "statements": Reader(View.CONTEXT, _recall_unasked, is_partial=True),
    "greeting": Reader(View.CONTEXT, lambda story: _recall(story, "hi"), is_partial=True),
    "home": Reader(View.PROMPT, _read_home),
    "session": Reader(View.PROMPT, _read_session, after=["paid in session"]),
    "thread": Reader(View.PROMPT, lambda story: adapters.run_langchain(story, "Hello!"), after=["paid in langchain"]),
    "messages": Reader(View.MESSAGES, _search_messages),
    "events": Reader(View.EVENTS, _read_events, after=_RECORDING),
    "events by user": Reader(View.EVENTS, _list_and_count_events, after=_RECORDING, agrees_with="events"),
    "events by type": Reader(View.EVENTS, _query_events_by_type, after=_RECORDING, agrees_with="events"),
    "events by content": Reader(View.EVENTS, _query_events_by_content, after=_RECORDING, agrees_with="events"),
    "feed's copy": Reader(View.EVENTS, _follow_events, after=_RECORDING, agrees_with="events"),
    "export": Reader(View.STORE, Story.export_records),
    "instructions": Reader(View.AUDIT, _read_instructions, after=["published with instructions"]),
    "evidence": Reader(View.EVIDENCE, _read_evidence, after=["shared", "imported procedure"]),
}
