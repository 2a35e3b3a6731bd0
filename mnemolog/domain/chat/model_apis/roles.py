"""Tell the person's messages in a request from the steps that are sent in the person's name."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from mnemolog.domain.chat.model_apis.calls import is_result, unwrap
from mnemolog.domain.chat.model_apis.parts import get_text

_DIALOGUE_ROLES = ("user", "assistant", "tool")


def find_roles(messages: Iterable[Any]) -> dict[int, str]:
    """Return "user", "assistant" or "tool" for the place of each message that has one of these roles.

    Anthropic takes results in the user's role. OpenAI's tool messages cannot hold media, so clients send those in a
    user's message directly after the result. Both count as the tool's.
    """
    roles: dict[int, str] = {}
    previous_role = None
    for place, message in enumerate(messages):
        role = _get_role(message)
        if role == "user" and isinstance(parts := message.get("content"), list) and parts:
            has_media = any(get_text(part) is None for part in parts)
            if (has_media and previous_role == "tool") or all(is_result(unwrap(part)) for part in parts):
                role = "tool"

        if role in _DIALOGUE_ROLES:
            roles[place] = previous_role = role
    return roles


def _get_role(message: Any) -> Any:
    """Return a message's role. Calls and results have none in OpenAI's Responses, and an SDK's object is a reply."""
    if not isinstance(message, Mapping):
        return "assistant"
    if "role" not in message:
        return "tool" if is_result(message) else "assistant"
    return message["role"]
