"""Default descriptions of the arguments that several routes share. A model's own description takes precedence."""

from __future__ import annotations

from collections.abc import Mapping

from mnemolog.gateway.model_schemas import Schema

_DESCRIPTIONS: Mapping[str, str] = {
    "also": "additional agents of the same user, whose data is recalled too",
    "as_of": "a time or a day; the search then covers the memories of that time",
    "budget": "maximum number of tokens in the context",
    "created": "when it was said or became known, if that was earlier than now",
    "include": "the kinds of items to recall",
    "limit": "maximum number of results",
    "metadata": "a JSON object of your own, by which `where` can select it later",
    "mode": "what is compared: the meaning, the words, or both",
    "prefer_user": "false counts the assistant's messages as much as the user's",
    "query": "the text to search for",
    "question": "a text, or a list of content parts",
    "recent": "how many earlier messages of this conversation the model gets",
    "since": "a time or a day; excludes anything older",
    "skip_last": "number of the conversation's last messages to exclude, because the prompt already has them",
    "speaker": "the speaker's name",
    "threshold": "minimum semantic similarity",
    "title": "the conversation's new title",
    "until": "a time or a day; excludes anything newer",
}


def add_descriptions(fields: Mapping[str, Schema]) -> dict[str, Schema]:
    """Return the schemas of a request's fields, with a description for the common ones that have none."""
    return {
        name: {"description": _DESCRIPTIONS[name]} | schema if name in _DESCRIPTIONS else schema
        for name, schema in fields.items()
    }
