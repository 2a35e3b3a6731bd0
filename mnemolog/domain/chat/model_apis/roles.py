"""Distinguish the user's own messages from tool steps that are sent with the user role."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from mnemolog.domain.chat.model_apis.calls import is_result, unwrap
from mnemolog.domain.chat.model_apis.parts import get_text

_DIALOGUE_ROLES = ("user", "assistant", "tool")


def find_roles(messages: Iterable[Any]) -> dict[int, str]:
    """Map the index of each user, assistant or tool message to its role.

    Anthropic sends results with the user role. OpenAI's tool messages cannot contain media, so clients send media in a
    user message right after the result. Both count as tool messages.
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
    """Return a message's role. Responses API calls and results have none, and SDK objects count as replies."""
    if not isinstance(message, Mapping):
        return "assistant"
    if "role" not in message:
        return "tool" if is_result(message) else "assistant"
    return message["role"]
