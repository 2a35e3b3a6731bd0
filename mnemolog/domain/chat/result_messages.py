"""Read messages whose parts are tool results. Anthropic, Bedrock and Gemini send these with the user role."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any, TypeVar, cast

from mnemolog.domain.chat.model_apis.calls import Item, get_key, is_result, list_items
from mnemolog.domain.chat.model_apis.outcomes import FAILURE, read_outcome
from mnemolog.domain.chat.model_apis.results import RESULT_BYTES, fit_result, measure_json
from mnemolog.domain.chat.speech import NO_WORDS

CALL_IDS = "tool_call_ids"
"""The metadata key for the call ids of a message with several results."""
_Row = TypeVar("_Row", bound=Mapping[str, Any])


def convert_results(message: dict[str, Any]) -> dict[str, Any]:
    """Convert a message that contains only tool results into a tool message.

    The parts are kept if there is room, because they show which result belongs to which call.

    One result gets a `tool_call_id` in its metadata, and several get `tool_call_ids`. Any other message is returned as
    it is.
    """
    metadata = message.get("metadata")
    if message.get("role") not in ("user", "tool") or message.get("text") != NO_WORDS:
        return message
    if not isinstance(metadata, Mapping) or names_call(metadata):
        return message
    results = list_items(metadata)
    if not results or not all(map(is_result, results)):
        return message

    keys = [*map(get_key, results)]
    outcomes = [*map(read_outcome, results)]
    text = fit_result("\n".join(outcome.text for outcome in outcomes))
    fields = {**metadata, CALL_IDS: keys}
    if len(keys) == 1:
        fields = {**metadata, "tool_call_id": keys[0]}
        if outcomes[0].failure:
            fields[FAILURE] = outcomes[0].failure

    if measure_json([text, fields]) > RESULT_BYTES:
        del fields["parts"]
    return {**message, "role": "tool", "text": text if text.strip() else NO_WORDS, "metadata": fields}


def names_call(metadata: Mapping[str, Any]) -> bool:
    """Return whether a message is the result of a single call. If so, its parts are the tool's return value."""
    return "tool_call_id" in metadata or "tool_name" in metadata


def read_items(row: Mapping[str, Any]) -> list[Item]:
    """Return a stored message's non-text parts. The metadata is only parsed if it appears to contain any."""
    metadata = row.get("metadata") or ""
    return list_items(json.loads(metadata)) if '"parts"' in metadata else []


def has_only_results(row: Mapping[str, Any]) -> bool:
    """Return whether a user message contains only tool results, as releases up to 0.6.0 stored them."""
    return row["content"] == NO_WORDS and any(map(is_result, read_items(row)))


def separate_results(rows: Iterable[_Row]) -> list[_Row]:
    """Split each user row that contains results into a tool row and, if it has text, the original row.

    The results belong to the previous turn, and the text starts a new one. Both rows have the same id.
    """
    separated: list[_Row] = []
    for row in rows:
        has_results = row["role"] == "USER" and any(map(is_result, read_items(row)))
        if has_results:
            separated.append(cast("_Row", {**row, "role": "TOOL", "content": NO_WORDS}))
        if not has_results or row["content"] != NO_WORDS:
            separated.append(row)
    return separated
