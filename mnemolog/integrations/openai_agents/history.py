"""Select the session items that are still valid input after others were undone or erased.

OpenAI's API rejects a call without its result, a result without its call, reasoning without the item that followed it,
and the id of an item without the reasoning before it. An erased message leaves a gap in the messages' numbers:

    0  {"role": "user", "content": "Where is my order?"}
    1  {"type": "reasoning", "id": "rs_1", …}                  left out, because item 2 is left out
    2  {"type": "function_call", "call_id": "c1", …}           left out, because its result is gone
    3  {"type": "function_call_output", "call_id": "c1", …}    erased
    4  {"type": "message", "id": "msg_1", …}                   sent to a model without its id

The tool has still run, so each omitted call is replaced with a note.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from mnemolog.client import Message
from mnemolog.domain.chat import call_blocks
from mnemolog.domain.references import BY_PERSON
from mnemolog.integrations.openai_agents.items import PLACEHOLDER_ID, Item, is_output, is_question, to_item

_RESULT_CHARACTERS = 1_000


class StoredItem(NamedTuple):
    """An item and the message that holds it."""

    message: Message
    item: Item


def list_items(messages: Sequence[Message], *, for_model: bool = False) -> list[StoredItem]:
    """Return the session's items in order, omitting withdrawn items and orphaned calls or results.

    An erasure can look like `pop_item`, after which programs expect their other items to remain. We therefore only drop
    trailing reasoning, and unpaired calls that the program added itself, if `for_model` is set.
    """
    history = _History(messages, for_model=for_model)

    # Work backwards, because reasoning is only kept if the item after it is.
    kept: list[StoredItem] = []
    for entry in reversed(history.live):
        next_entry = kept[-1] if kept else None
        if history.is_valid_input(entry, next_entry):
            kept.append(entry)

    items = [demote_instruction(entry) for entry in reversed(kept)]
    return _hide_ids_after_gaps(items) if for_model else items


class _History:
    """A session's `live` items, and the gaps left by erased, withdrawn and replaced items."""

    def __init__(self, messages: Sequence[Message], *, for_model: bool) -> None:
        self._for_model = for_model
        self._last_number = max((message.number for message in messages), default=0)
        # Skip replaced questions, which release 0.3.0 kept alongside their replacements under a legal hold.
        replaced_ids = {str(message.metadata.get("replaces")) for message in messages}

        self.live: list[StoredItem] = []
        withdrawn: list[StoredItem] = []
        for message in sorted(messages, key=lambda message: message.number):
            if message.withdrawn:
                withdrawn.append(StoredItem(message, to_item(message)))
            elif message.id not in replaced_ids:
                self.live.append(StoredItem(message, to_item(message)))

        self._index_by_number = {entry.message.number: index for index, entry in enumerate(self.live)}
        self._called_ids = _collect_call_ids(entry for entry in self.live if not is_output(entry.item))
        self._answered_ids = _collect_call_ids(entry for entry in self.live if is_output(entry.item))
        self._withdrawn_ids = _collect_call_ids(withdrawn)

    def is_valid_input(self, entry: StoredItem, next_entry: StoredItem | None) -> bool:
        if entry.item.get("type") == "reasoning" and self._has_lost_successor(entry, next_entry):
            return False
        if "call_id" in entry.item:
            return not (self._has_lost_call(entry) if is_output(entry.item) else self._has_lost_result(entry))

        # Tool calls stored by other writers become empty messages, which several APIs reject.
        is_empty = entry.item == {"role": "assistant", "content": ""}
        return not (is_empty and self._for_model)

    def _has_lost_successor(self, reasoning: StoredItem, next_entry: StoredItem | None) -> bool:
        number = reasoning.message.number
        if next_entry and next_entry.message.number == number + 1:
            return False
        return self._for_model or number < self._last_number

    def _has_lost_call(self, result: StoredItem) -> bool:
        number = result.message.number
        if str(result.item["call_id"]) in self._called_ids or not self._has_gap_before(number):
            return False
        follows_gap = number - 1 not in self._index_by_number
        return follows_gap or self._must_be_paired(result)

    def _has_lost_result(self, call: StoredItem) -> bool:
        if str(call.item["call_id"]) in self._answered_ids:
            return False
        # Only treat the result as lost if a later message is missing. Otherwise the tool may still be running.
        return self._has_gap_after(call.message.number) and self._must_be_paired(call)

    def _must_be_paired(self, entry: StoredItem) -> bool:
        """Return whether to drop a tool call or result if its counterpart is missing.

        Unpaired items that the program added itself can be kept, since it may have popped the counterpart deliberately.
        """
        is_from_run = entry.message.question is not None
        return self._for_model or is_from_run or str(entry.item["call_id"]) in self._withdrawn_ids

    def _has_gap_before(self, number: int) -> bool:
        live_before = self._index_by_number[number]
        return live_before < number  # Without gaps, a message's index equals its number.

    def _has_gap_after(self, number: int) -> bool:
        live_after = len(self.live) - self._index_by_number[number] - 1
        return live_after < self._last_number - number


def _collect_call_ids(entries: Iterable[StoredItem]) -> set[str]:
    return {str(item["call_id"]) for _, item in entries if "call_id" in item}


def add_lost_calls(kept: Sequence[StoredItem], messages: Sequence[Message]) -> list[StoredItem]:
    """Add a note for each omitted call, so that the model does not repeat it."""
    kept_ids = {message.id for message, _ in kept}
    lost_by_call: dict[tuple[str | None, str], list[StoredItem]] = {}
    for message in messages:
        item = {} if message.id in kept_ids else to_item(message)
        if "call_id" in item or item.get("type") == "mcp_call":
            key = message.question, str(item.get("call_id", message.id))
            lost_by_call.setdefault(key, []).append(StoredItem(message, item))

    # Sort the notes newest first, so that `pop` returns the oldest.
    lines = sorted(map(_describe_lost_call, lost_by_call.values()), key=lambda line: -line.message.number)

    merged = []
    for entry in kept:
        # A note must not come between parallel calls and their results.
        while lines and lines[-1].message.number < entry.message.number and "call_id" not in entry.item:
            merged.append(lines.pop())
        merged.append(entry)
    return [*merged, *reversed(lines)]


def _describe_lost_call(entries: Sequence[StoredItem]) -> StoredItem:
    """Return the note for a call, its result, or both. An `mcp_call` contains both in one item."""
    first, last = entries[0], entries[-1]
    name = "" if is_output(first.item) else str(first.item.get("name") or first.item.get("type"))
    if not is_output(last.item) and "output" not in last.item:
        outcome = call_blocks.NO_RESULT
    elif last.message.withdrawn:
        outcome = call_blocks.WITHDRAWN_RESULT
    else:
        text = last.message.text
        if len(text) > _RESULT_CHARACTERS:
            text = f"{text[:_RESULT_CHARACTERS]}…"
        outcome = call_blocks.format_outcome(text)

    block = f"{call_blocks.BLOCK_START}{call_blocks.format_withdrawn_call(name)} {outcome}{call_blocks.BLOCK_END}"
    return StoredItem(last.message, {"role": "assistant", "content": block})


def demote_instruction(stored: StoredItem) -> StoredItem:
    """Change an untrusted system item to the user role.

    A user's credential can put a system item in any message's metadata, so we only trust non-empty system messages that
    no user wrote.
    """
    message, item = stored
    if item.get("role") not in ("system", "developer"):
        return stored
    may_instruct = message.role == "system" and message.text and not message.metadata.get(BY_PERSON)
    return stored if may_instruct else StoredItem(message, {**item, "role": "user"})


def _hide_ids_after_gaps(stored: Sequence[StoredItem]) -> list[StoredItem]:
    """Hide the ids of answers and calls that follow a gap, because their reasoning may have been removed."""
    shown: list[StoredItem] = []
    follows_gap = False
    for message, item in stored:
        # A gap affects the rest of that model response, until the next question, result or reasoning item.
        if is_question(item) or is_output(item) or item.get("type") == "reasoning":
            follows_gap = False
        elif shown and message.number > shown[-1].message.number + 1:
            follows_gap = True

        must_hide_id = follows_gap and "id" in item and item.get("type") in {"message", "function_call"}
        shown.append(StoredItem(message, {**item, "id": PLACEHOLDER_ID} if must_hide_id else item))
    return shown
