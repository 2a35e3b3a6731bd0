"""Read plain role-and-text messages: OpenAI's `messages`, ShareGPT's `conversations`, or one message per row.

For example:

    {"messages": [{"role": "user", "content": "Hi"}]}
    {"conversations": [{"from": "human", "value": "Hi"}]}
    {"conversation_id": "c1", "role": "user", "content": "Hi"}
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from mnemolog.client.importer.fields import (
    CHAT_FIELDS,
    MORE_CHAT_FIELDS,
    USER_FIELDS,
    Fields,
    Source,
    as_dict,
    as_list,
    build_chat,
    find_name,
    find_role,
    guess_user,
    parse_message,
)
from mnemolog.client.importer.items import Chat, ExportedMessage, Item, OwnerHint, Skipped
from mnemolog.client.importer.owner_hints import add_owner_hints, find_owner_hints


def accepts(record: Fields) -> bool:
    """Return whether a record has a list of messages."""
    return isinstance(record.get("messages"), list) or bool(_find_turns(record))


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the conversation, split by user if its messages belong to several."""
    turns = [as_dict(turn) for turn in _find_turns(record) or as_list(record.get("messages"))]

    messages_by_user: dict[str, list[ExportedMessage | Skipped]] = {}
    hints: dict[str, set[OwnerHint]] = {}
    for turn, user in zip(turns, _assign_turns(record, turns), strict=True):
        messages_by_user.setdefault(user, []).append(parse_message(turn, source))
        hints.setdefault(user, set()).update(find_owner_hints(turn))

    for user, messages in messages_by_user.items():
        yield from add_owner_hints(build_chat({**record, "user_id": user}, messages, source), frozenset(hints[user]))


def _assign_turns(record: Fields, turns: Sequence[Fields]) -> Iterator[str]:
    """Yield each turn's user. Turns without one belong to the user who spoke last."""
    record_owner, *owners = _find_owners([record, *turns])
    speakers = [owner if find_role(turn) == "user" else "" for turn, owner in zip(turns, owners, strict=True)]

    # Turns before the first named speaker belong to the record's owner, or else to the first user who is named.
    last_speaker = next(filter(None, (record_owner, *speakers, *owners)), "")
    for speaker, owner in zip(speakers, owners, strict=True):
        last_speaker = speaker or last_speaker
        yield owner or last_speaker


def find_chat(record: Fields) -> str | None:
    """Return the conversation id of a message ("" if it has none), or None if the record is not a message."""
    return find_name(record, *CHAT_FIELDS, *MORE_CHAT_FIELDS) if find_role(record) else None


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield a conversation from individual messages, using the file name if it has no name."""
    name = find_chat(rows[0])
    for item in read({"id": name or source.stem, "title": rows[0].get("title"), "messages": list(rows)}, source):
        yield replace(item, kind="excerpt" if name else "guess") if isinstance(item, Chat) else item


def _find_owners(records: Sequence[Fields]) -> list[str]:
    """Return each record's owner. Owners are only guessed if no record has a user field.

    An `email` on an answer is ignored, because it may belong to a colleague.
    """
    owners = [find_name(record, *USER_FIELDS) for record in records]
    if any(owners):
        return owners
    return [
        guess_user(record, "email") if find_role(record) in {None, "user"} else guess_user(record) for record in records
    ]


def _find_turns(record: Fields) -> list[object]:
    lists = (as_list(record.get(name)) for name in ("messages", "conversations", "conversation", "items", "history"))
    return next((turns for turns in lists if any(find_role(as_dict(turn)) for turn in turns)), [])
