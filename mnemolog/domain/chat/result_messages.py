"""Read messages whose parts are results of tools. Anthropic, Bedrock and Gemini send them as the user's."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any, TypeVar, cast

from mnemolog.domain.chat.model_apis.calls import Item, get_key, is_result, list_items
from mnemolog.domain.chat.model_apis.outcomes import FAILURE, read_outcome
from mnemolog.domain.chat.model_apis.results import RESULT_BYTES, fit_result, measure_json
from mnemolog.domain.chat.speech import NO_WORDS

CALL_IDS = "tool_call_ids"
"""The metadata key of a message that has the results of several calls."""
_Row = TypeVar("_Row", bound=Mapping[str, Any])


def convert_results(message: dict[str, Any]) -> dict[str, Any]:
    """Return a converted message that has only results as a tool's, with their text and the ids of their calls.

    The parts stay if there is room, since they tell which result belongs to which call.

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
    """Tell whether a message is the result of one call. Its parts are then what that tool has returned."""
    return "tool_call_id" in metadata or "tool_name" in metadata


def read_items(row: Mapping[str, Any]) -> list[Item]:
    """Return a stored message's parts other than its words. Most have none, and are not parsed."""
    metadata = row.get("metadata") or ""
    return list_items(json.loads(metadata)) if '"parts"' in metadata else []


def has_only_results(row: Mapping[str, Any]) -> bool:
    """Tell whether a message in the user's name is no question. Releases up to 0.6.0 have stored results so."""
    return row["content"] == NO_WORDS and any(map(is_result, read_items(row)))


def separate_results(rows: Iterable[_Row]) -> list[_Row]:
    """Split each user's row that holds results into a tool's row and, if it has words, the row itself.

    The results belong to the previous turn, and the words begin a new one. Both rows have the same id.
    """
    separated: list[_Row] = []
    for row in rows:
        has_results = row["role"] == "USER" and any(map(is_result, read_items(row)))
        if has_results:
            separated.append(cast("_Row", {**row, "role": "TOOL", "content": NO_WORDS}))
        if not has_results or row["content"] != NO_WORDS:
            separated.append(row)
    return separated
