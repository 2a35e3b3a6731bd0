"""Default descriptions of the arguments that several routes share. A model's own description takes precedence."""

from __future__ import annotations

from collections.abc import Mapping

from mnemolog.gateway.model_schemas import Schema

_DESCRIPTIONS: Mapping[str, str] = {
    "also": "additional agents to recall this user's data from",
    "as_of": "a time or date; searches the memories as they were then",
    "budget": "maximum number of tokens in the context",
    "created": "when it was said or became known, if that was earlier than now",
    "include": "the kinds of items to recall",
    "limit": "maximum number of results",
    "metadata": "an arbitrary JSON object, which `where` can filter on",
    "mode": "whether to search by meaning, by keywords, or both",
    "prefer_user": "if false, the assistant's messages are weighted the same as the user's",
    "query": "the text to search for",
    "question": "a string, or a list of content parts",
    "recent": "number of earlier messages from this conversation to send to the model",
    "since": "a time or date; excludes anything older",
    "skip_last": "number of recent messages to exclude, because the prompt already has them",
    "speaker": "the speaker's name",
    "threshold": "minimum semantic similarity",
    "title": "the conversation's new title",
    "until": "a time or date; excludes anything newer",
}


def add_descriptions(fields: Mapping[str, Schema]) -> dict[str, Schema]:
    """Return a request's field schemas, adding default descriptions to common fields that lack one."""
    return {
        name: {"description": _DESCRIPTIONS[name]} | schema if name in _DESCRIPTIONS else schema
        for name, schema in fields.items()
    }
