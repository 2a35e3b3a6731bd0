"""Select the items of a session that are still valid input after an undo or an erasure has removed others.

OpenAI's API rejects a call without its result, a result without its call, reasoning without the item that followed it,
and the id of an item without the reasoning before it. An erased message leaves a gap in the messages' numbers.

A tool has run all the same, so a line of data stands for each call that is left out.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from mnemolog.client import Message
from mnemolog.domain import call_blocks
from mnemolog.domain.references import BY_PERSON
from mnemolog.integrations.openai_agents.items import PLACEHOLDER_ID, Item, is_output, is_question, to_item

_RESULT_CHARACTERS = 1_000


class StoredItem(NamedTuple):
    """An item and the message that holds it."""

    message: Message
    item: Item


def list_items(messages: Sequence[Message], *, for_model: bool = False) -> list[StoredItem]:
    """Return the items in the order of adding, without withdrawn ones and those that have lost their partner.

    An erasure can look like `pop_item`, after which a program expects its other items back. So unpaired tool calls that
    the program added itself, and trailing reasoning, are left out only with `for_model`.
    """
    # Under a legal hold, 0.3.0 kept a question beside the copy that replaced it.
    replaced_ids = {str(message.metadata.get("replaces")) for message in messages}
    stored = [StoredItem(message, to_item(message)) for message in sorted(messages, key=lambda message: message.number)]
    standing = [entry for entry in stored if not entry.message.withdrawn and entry.message.id not in replaced_ids]
    numbers = {message.number for message, _ in standing}
    last_number = stored[-1].message.number if stored else 0
    halves = {(str(item["call_id"]), is_output(item)) for _, item in standing if "call_id" in item}
    withdrawn_ids = {str(item["call_id"]) for message, item in stored if message.withdrawn and "call_id" in item}

    def has_lost_half(place: int, message: Message, item: Item) -> bool:
        if "call_id" not in item or (str(item["call_id"]), not is_output(item)) in halves:
            return False
        needs_half = for_model or message.question is not None or str(item["call_id"]) in withdrawn_ids
        if is_output(item):
            return message.number > place and (needs_half or message.number - 1 not in numbers)
        # Without a later gap, the call may be waiting for its result.
        return needs_half and last_number - message.number >= len(standing) - place

    kept: list[StoredItem] = []
    for place, (message, item) in reversed([*enumerate(standing)]):
        is_followed = bool(kept) and kept[-1].message.number == message.number + 1
        is_lone = item.get("type") == "reasoning" and not is_followed and (for_model or message.number < last_number)
        # Another writer's tool call has no text, and several APIs reject an empty message.
        is_empty = for_model and item == {"role": "assistant", "content": ""}
        if not (is_lone or is_empty or has_lost_half(place, message, item)):
            kept.append(standing[place])

    items = [demote_instruction(entry) for entry in reversed(kept)]
    return _hide_ids_after_gaps(items) if for_model else items


def add_lost_calls(kept: Sequence[StoredItem], messages: Sequence[Message]) -> list[StoredItem]:
    """Add a line for each call whose items are not `kept`, so that the model does not make up for it."""
    kept_ids = {message.id for message, _ in kept}
    halves: dict[tuple[str | None, str], list[StoredItem]] = {}
    for message in messages:
        item = {} if message.id in kept_ids else to_item(message)
        if "call_id" in item or item.get("type") == "mcp_call":
            key = message.question, str(item.get("call_id", message.id))
            halves.setdefault(key, []).append(StoredItem(message, item))
    lines = sorted(map(_describe_lost_call, halves.values()), key=lambda line: -line.message.number)

    merged = []
    for entry in kept:
        # Nothing may stand between parallel calls and their results.
        while lines and lines[-1].message.number < entry.message.number and "call_id" not in entry.item:
            merged.append(lines.pop())
        merged.append(entry)
    return [*merged, *reversed(lines)]


def _describe_lost_call(halves: Sequence[StoredItem]) -> StoredItem:
    """Return the line for a call, for its result, or for both. OpenAI runs an `mcp_call`, which is both in one item."""
    first, last = halves[0], halves[-1]
    name = "" if is_output(first.item) else str(first.item.get("name") or first.item.get("type"))
    if not is_output(last.item) and "output" not in last.item:
        outcome = call_blocks.NO_RESULT
    elif last.message.withdrawn:
        outcome = call_blocks.WITHDRAWN_RESULT
    else:
        text = last.message.text
        outcome = call_blocks.format_outcome(text[:_RESULT_CHARACTERS] + "…" * (len(text) > _RESULT_CHARACTERS))

    block = f"{call_blocks.BLOCK_START}{call_blocks.format_withdrawn_call(name)} {outcome}{call_blocks.BLOCK_END}"
    return StoredItem(last.message, {"role": "assistant", "content": block})


def demote_instruction(stored: StoredItem) -> StoredItem:
    """Return a system item as the user's, unless it is in a system message with words and without the person's mark.

    A person's own credential can put such an item into the metadata of any message. A session that runs with that
    credential sees no mark, and so keeps its own instructions.
    """
    message, item = stored
    if item.get("role") not in ("system", "developer"):
        return stored
    may_instruct = message.role == "system" and message.text and not message.metadata.get(BY_PERSON)
    return stored if may_instruct else StoredItem(message, {**item, "role": "user"})


def _hide_ids_after_gaps(stored: Sequence[StoredItem]) -> list[StoredItem]:
    """Hide the ids of the answers and calls that follow a gap, because their reasoning may have stood there."""
    shown: list[StoredItem] = []
    follows_gap = False
    for message, item in stored:
        follows_gap |= bool(shown) and message.number > shown[-1].message.number + 1
        follows_gap &= not (is_question(item) or is_output(item) or item.get("type") == "reasoning")
        is_bound = follows_gap and "id" in item and item.get("type") in {"message", "function_call"}
        shown.append(StoredItem(message, {**item, "id": PLACEHOLDER_ID} if is_bound else item))
    return shown
