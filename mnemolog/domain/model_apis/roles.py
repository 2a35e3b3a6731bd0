"""Tell the person's messages in a request from the steps that are sent in the person's name."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from mnemolog.domain.model_apis.calls import is_result, unwrap
from mnemolog.domain.model_apis.parts import get_text

_DIALOGUE_ROLES = ("user", "assistant", "tool")


def find_roles(messages: Iterable[Mapping[str, Any]]) -> dict[int, str]:
    """Return "user", "assistant" or "tool" for the place of each message that has one of these roles.

    Anthropic takes results in the user's role. OpenAI's tool messages cannot hold media, so clients send those in a
    user's message directly after the result. Both count as the tool's.
    """
    roles: dict[int, str] = {}
    previous_role = None
    for place, message in enumerate(messages):
        role, content = message.get("role"), message.get("content")
        if role not in _DIALOGUE_ROLES:
            continue

        if role == "user" and isinstance(content, list) and content:
            has_media = any(get_text(part) is None for part in content)
            if (has_media and previous_role == "tool") or all(is_result(unwrap(part)) for part in content):
                role = "tool"
        roles[place] = previous_role = role
    return roles
