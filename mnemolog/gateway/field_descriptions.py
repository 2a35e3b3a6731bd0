"""Default descriptions of the arguments that several routes share. A model's own description takes precedence."""

from __future__ import annotations

from collections.abc import Mapping

from mnemolog.gateway.model_schemas import Schema

_DESCRIPTIONS: Mapping[str, str] = {
    "also": "further agents of the same person, whose data is recalled too",
    "as_of": "a time or a day; the search then covers the memories of that time",
    "budget": "the most tokens that the context may have",
    "created": "when it was said or became known, if that was earlier than now",
    "include": "the kinds of things to recall",
    "limit": "how many at most",
    "metadata": "a JSON object of your own, by which `where` can select it later",
    "mode": "what is compared: the meaning, the words, or both",
    "prefer_user": "false counts the assistant's messages as much as the person's",
    "query": "the text to search for",
    "question": "a text, or a list of content parts",
    "recent": "how many earlier messages of this conversation the model gets",
    "since": "a time or a day; only what is not older",
    "skip_last": "so many of the conversation's last messages are left out, because a prompt has them anyway",
    "speaker": "the speaker's name",
    "threshold": "the least similarity of meaning",
    "title": "the conversation's title from now on",
    "until": "a time or a day; only what is not newer",
}


def add_descriptions(fields: Mapping[str, Schema]) -> dict[str, Schema]:
    """Return the schemas of a request's fields, with a description for the common ones that have none."""
    return {
        name: {"description": _DESCRIPTIONS[name]} | schema if name in _DESCRIPTIONS else schema
        for name, schema in fields.items()
    }
