"""Store a published turn's system messages with its other messages, for audits.

1. They go into the `system` field of the next message, or of the last one with `after` set. They never become messages,
   because a stored `SYSTEM` message is an instruction in later prompts.
2. A text is stored once per conversation and UTC day, and a repeat has only the `id` of that copy. The day limits how
   long retention can leave a repeat without its text. If the copy is erased, the next turn stores the text again.
3. An id names the message that holds the text, and is not derived from the text, because repeats outlast its erasure.
   An import keeps the ids unchanged, so readers must treat them as opaque.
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
        elif not stored:  # A copy that is being erased still has the key, so this one gets no id.
            entry["id"] = new_copies[key] = f"{ids[nth]}/{number}"
        placed.setdefault(nth, []).append(entry)
    return placed


def index(reader: StateReader, fact: Fact, message: str, system: Sequence[Json], delta: Delta) -> None:
    """Record the texts that a new message holds for later turns. An imported message holds none for them."""
    copies = {
        _hash_text(reader, fact.stream, fact.time, entry["text"]): entry["id"]
        for entry in system
        if "text" in entry and entry.get("id", "").startswith(f"{message}/")
    }
    if copies:
        delta.keys.update(copies)
        delta.keys[_hash_holder(reader, message)] = " ".join(key.hex() for key in copies)


def unindex(reader: StateReader, message: str, delta: Delta) -> None:
    """Forget the texts that an erased message held."""
    holder = _hash_holder(reader, message)
    if listed := reader.key(holder):
        delta.keys.update(dict.fromkeys([holder, *map(bytes.fromhex, listed.split())]))


def _hash_text(reader: StateReader, group: str, time: int, text: str) -> bytes:
    return reader.hash("system text", group, str(time // DAY), hashlib.sha256(text.encode()).hexdigest())


def _hash_holder(reader: StateReader, message: str) -> bytes:
    return reader.hash("system texts", message)
