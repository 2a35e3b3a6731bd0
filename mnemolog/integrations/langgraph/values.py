"""Encode a value as a memory, with the value in the metadata and a text for search and display.

We store a digest of the text to detect later edits, and apply those edits back to the value.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from langgraph.store.base import get_text_at_path

from mnemolog.client import AsyncMemory, Entry, NotFound
from mnemolog.integrations._shared import CUT_LENGTH, CUT_SUFFIX, fit_text

Value = dict[str, Any]
TEXT_FIELDS = ("text", "content", "memory")
"""The fields that usually hold a value's main text."""


def encode_value(value: Value, fields: Sequence[str], *, hidden: bool) -> tuple[str, dict[str, Any]]:
    """Return the text and metadata of a value."""
    text = fit_text("\n".join(_extract_texts(value, fields)), value)
    return text, {**describe_value(value, text), "hidden": hidden, "fields": list(fields)}


def describe_value(value: Value, text: str) -> dict[str, Any]:
    """Return the metadata for a value and its text. Filters need to know which fields are lists."""
    lists = [name for name, field in value.items() if isinstance(field, list)]
    return {"value": value, "digest": _hash_text(text), "lists": lists}


def has_value(entry: Entry) -> bool:
    """Return whether this memory was written by a LangGraph store. Other writers may also use a `value` key."""
    return isinstance(entry.metadata.get("value"), dict) and "hidden" in entry.metadata


async def decode_value(memory: AsyncMemory, entry: Entry, default_fields: Sequence[str]) -> Value:
    """Return a memory's value, with any later correction of its text applied."""
    if not has_value(entry):
        return {"text": entry.text}

    value: Value = entry.metadata["value"]
    if entry.version == entry.base + 1 or entry.metadata.get("digest") == _hash_text(entry.text):
        return value

    # A different digest means that the text was edited. Without a digest, check the memory's history.
    texts = _extract_texts(value, entry.metadata.get("fields", default_fields))
    if entry.text == "\n".join(texts) or not ("digest" in entry.metadata or await _was_corrected(memory, entry)):
        return value
    return _apply_correction(value, texts, entry.text)


async def _was_corrected(memory: AsyncMemory, entry: Entry) -> bool:
    """Return whether the last write changed only the text. Needed for older releases, which stored no digest."""
    # Items without indexed fields use their JSON as the text.
    if entry.text != json.dumps(entry.metadata["value"], ensure_ascii=False):
        with suppress(NotFound):
            return [change["field"] for change in (await memory.history(entry.id))[-1].changes] == ["text"]
    return False


def _extract_texts(value: Value, fields: Sequence[str]) -> list[str]:
    """Return the texts at the given paths, falling back to the value's JSON. The path "$" means the whole value."""
    match list(value.values()):
        case [str(only)] if only and "$" in fields:
            return [only]
        case _:
            texts = [text for path in fields for text in get_text_at_path(value, path)]
            return texts if any(texts) else [json.dumps(value, ensure_ascii=False)]


def _apply_correction(value: Value, texts: list[str], corrected: str) -> Value:
    """Return the value with its `texts` replaced by a corrected text. The first applicable rule is used.

    1. Replace each text where it occurs. If there are several, the correction must have one line per text.
    2. If the correction is a JSON object, it is the new value.
    3. Put the correction in the first of `TEXT_FIELDS` that exists in the value.
    4. Replace the whole value with `{"text": corrected}`.
    """
    if corrected.endswith(CUT_SUFFIX):  # The edited text was truncated, so restore the rest.
        corrected = corrected.removesuffix(CUT_SUFFIX) + "\n".join(texts)[CUT_LENGTH:]

    parts = corrected.split("\n") if len(texts) > 1 else [corrected]
    if len(parts) == len(texts):
        replaced: Value = _replace_texts(value, dict(zip(texts, parts, strict=True)))
        if replaced != value:
            return replaced

    with suppress(ValueError, RecursionError):
        if isinstance(parsed := json.loads(corrected), dict):
            return parsed
    return _replace_sentence(value, corrected) or {"text": corrected}


def _replace_texts(node: Any, replacements: dict[str, str]) -> Any:
    if isinstance(node, dict):
        return {name: _replace_texts(child, replacements) for name, child in node.items()}
    if isinstance(node, list):
        return [_replace_texts(child, replacements) for child in node]
    return replacements.get(node, node)


def _replace_sentence(value: Value, sentence: str) -> Value | None:
    """Put `sentence` in the value's main text field, which may be nested. Return None if there is no such field."""
    for name in TEXT_FIELDS:
        field = value.get(name)
        if isinstance(field, str):
            return {**value, name: sentence}
        if isinstance(field, dict) and (inner := _replace_sentence(field, sentence)):
            return {**value, name: inner}
    return None


def _hash_text(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
