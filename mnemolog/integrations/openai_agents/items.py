"""The SDK's items as messages of a conversation, and back."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Literal, get_args

from mnemolog.client import Message
from mnemolog.client.requests import MOST_AT_ONCE
from mnemolog.integrations._shared import NotJson, fit_text, measure_json, repair_text

Item = dict[str, Any]
Cover = Literal["mnemolog.unconfirmed", "mnemolog.unspoken"]
"""The types of items that hold another item. Only an item of the type "message" is recalled or learned from.

A question is unconfirmed while a guardrail may stop it. What a program wrote, or kept from the model, is unspoken.
"""
REPLACES = "replaces"
"""The key in a confirmed question's metadata that has the id of the unconfirmed one."""
_ROLES = {"user": "user", "assistant": "assistant", "system": "system", "developer": "system"}
_FORMAT = "openai-agents"
_REQUEST_BYTES = 3 << 20


def drop_hidden(messages: list[Message]) -> list[Message]:
    """Leave out replaced and withdrawn items, and what the API refuses without them: a call's other half, reasoning."""
    replaced_ids = {str(message.metadata.get(REPLACES)) for message in messages}
    messages = [message for message in messages if message.id not in replaced_ids]
    if not any(message.withdrawn for message in messages):
        return messages
    items = [to_item(message) for message in messages]
    withdrawn_call_ids = [
        item["call_id"]
        for message, item in zip(messages, items, strict=True)
        if message.withdrawn and "call_id" in item
    ]
    remaining: list[Message] = []
    is_dropped = False
    for message, item in zip(reversed(messages), reversed(items), strict=True):
        is_orphan = is_dropped and item.get("type") == "reasoning"
        is_dropped = message.withdrawn or is_orphan or item.get("call_id") in withdrawn_call_ids
        remaining += [] if is_dropped else [message]
    return remaining[::-1]


def split_batches(messages: list[Item]) -> Iterator[list[Item]]:
    """Yield as many messages at a time as one request stores together."""
    batch: list[Item] = []
    room = _REQUEST_BYTES
    for message in messages:
        size = measure_json(message)
        if batch and (size > room or len(batch) == MOST_AT_ONCE):
            yield batch
            batch = []
            room = _REQUEST_BYTES
        batch.append(message)
        room -= size
    if batch:
        yield batch


def to_message(item: Item, cover: Cover | None = None, text: str | None = None) -> Item:
    """Return an item as a message, with a readable text, and the exact item as JSON in the metadata."""
    stored = {"type": cover, "item": item} if cover else item
    try:
        item_json = json.dumps(stored, allow_nan=False, ensure_ascii=False)
    except (TypeError, ValueError, RecursionError) as error:
        raise NotJson(error) from None
    if repair_text(item_json) != item_json:  # only an escape can say half a character
        item_json = json.dumps(stored)
    role = _ROLES.get(str(item.get("role")), "tool" if is_output(item) else "assistant")
    return {
        "role": role,
        "text": fit_text(text or describe_item(item), item_json),
        "metadata": {"item": item_json, "format": _FORMAT},
    }


def describe_item(item: Item) -> str:
    """Return what an item says, without ids, images and encrypted reasoning, which would only disturb searches."""
    for name in ("content", "output", "summary"):
        if text := _join_texts(item.get(name)) or _join_texts(item.get(name), "refusal"):
            return text
    return f"{item['name']}({item.get('arguments', '')})" if "name" in item else f"[{item.get('type', 'message')}]"


def _join_texts(content: object, field: str = "text") -> str:
    if isinstance(content, str):
        return content
    parts = content if isinstance(content, list) else []
    return "\n".join(str(part[field]) for part in parts if isinstance(part, dict) and part.get(field))


def to_item(message: Message) -> Any:
    """Return an item as it was given, or another writer's message with its role."""
    item = _parse_item(message)
    return item["item"] if item.get("type") in get_args(Cover) else item


def get_cover(message: Message) -> Cover | None:
    """Return why a message is no speech, if its item has a cover."""
    kind = _parse_item(message).get("type")
    return kind if kind in get_args(Cover) else None


def is_question(item: object) -> bool:
    """Tell whether an item is a message from the person's side."""
    return isinstance(item, dict) and item.get("role") == "user"


def is_output(item: Item) -> bool:
    """Tell whether an item is a tool's result."""
    return str(item.get("type")).endswith("_output")


def _parse_item(message: Message) -> Item:
    item_json = message.metadata.get("item")
    with suppress(ValueError, RecursionError):
        if isinstance(item_json, str) and isinstance(item := json.loads(item_json), dict):
            # Earlier releases set no format. Their messages are known by how the text was made.
            earlier_text = repair_text((_join_texts(item.get("content")) or item_json)[:10_000])
            if message.metadata.get("format") == _FORMAT or message.text == earlier_text:
                return item
    # The API takes a tool's output only together with its call.
    return {"role": "assistant" if message.role == "tool" else message.role, "content": message.text}
