"""Store a published turn's system messages with its other messages, for audits.

1. A system message is stored in the `system` field of the message that follows it. If none follows, it is stored with
   the turn's last message, and has `after` set. It never becomes a message of its own, because a stored `SYSTEM`
   message would be an instruction in later prompts.
2. Each text is stored once per conversation and UTC day. Later entries with the same text have only the `id` of that
   copy. Retention can delete the copy before those entries, and a new copy each day limits how long they are left
   without a text. If the copy is erased, the next turn stores the text again.
3. An id identifies the message that holds the text. It is not derived from the text, because the entries that refer to
   it remain after the text is erased. An import keeps the ids unchanged, so readers must treat them as opaque.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence

from mnemolog.domain.aggregates.state import DecisionContext, Delta, StateReader
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.schema import Json, nonempty
from mnemolog.domain.values.times import DAY


def place(
    reader: StateReader, context: DecisionContext, group: str, ids: Sequence[str], is_visible: Callable[[str], object]
) -> dict[int, list[Json]]:
    """Assign a turn's system messages to its new messages, whose ids are `ids`.

    The result maps a position in `ids` to that message's `system` field. Messages without such a field are omitted.
    """
    placed: dict[int, list[Json]] = {}
    new_copies: dict[bytes, str] = {}
    for number, sent in enumerate(context.extras.system if context.extras else ()):
        nth = min(sent.before, len(ids) - 1)
        entry = sent.model_dump(exclude={"before", "id", "after"}) | nonempty(after=sent.before > nth)
        key = _hash_text(reader, group, context.at, sent.text)
        stored = reader.key(key)
        if key in new_copies or (stored and is_visible(stored.partition("/")[0])):
            del entry["text"]
            entry["id"] = stored or new_copies[key]
        elif not stored:
            # Give the text an id, so that later turns can refer to it. If an older copy that is being erased still
            # occupies the index key, the text is stored without an id instead.
            entry["id"] = new_copies[key] = f"{ids[nth]}/{number}"
        placed.setdefault(nth, []).append(entry)
    return placed


def index(reader: StateReader, fact: Fact, message: str, system: Sequence[Json], delta: Delta) -> None:
    """Index the system texts that are stored with a new message, so that later turns can refer to them by id.

    The texts of an imported message are not indexed.
    """
    copies = {
        _hash_text(reader, fact.stream, fact.time, entry["text"]): entry["id"]
        for entry in system
        if "text" in entry and entry.get("id", "").startswith(f"{message}/")
    }
    if copies:
        delta.keys.update(copies)
        delta.keys[_hash_holder(reader, message)] = " ".join(key.hex() for key in copies)


def unindex(reader: StateReader, message: str, delta: Delta) -> None:
    """Remove an erased message's system texts from the index, so that later turns no longer refer to them."""
    holder = _hash_holder(reader, message)
    if listed := reader.key(holder):
        delta.keys.update(dict.fromkeys([holder, *map(bytes.fromhex, listed.split())]))


def _hash_text(reader: StateReader, group: str, time: int, text: str) -> bytes:
    return reader.hash("system text", group, str(time // DAY), hashlib.sha256(text.encode()).hexdigest())


def _hash_holder(reader: StateReader, message: str) -> bytes:
    return reader.hash("system texts", message)
