"""Find and remove Claude's signed thinking.

A signature is only valid after the exact messages that it was created for, but a question is first sent with its
context and later resent without it. Signed thinking must therefore be dropped before the latest question, and from
steps that were written with a different context. Other reasoning is kept, because OpenAI and DeepSeek expect theirs
back, as does Gemini its signatures.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_BLOCK_FIELDS = ("content", "thinking_blocks", "reasoning_details")
"""The fields that contain thinking in Anthropic's, LiteLLM's and OpenRouter's formats."""


def drop_signed_thinking(message: Mapping[str, Any]) -> dict[str, Any]:
    """Return a message's fields without signed thinking, omitting any field that becomes empty."""
    kept = dict(message)
    for name in _BLOCK_FIELDS:
        blocks = message.get(name)
        if not isinstance(blocks, list) or not any(map(is_signed_thinking, blocks)):
            continue

        kept[name] = [block for block in blocks if not is_signed_thinking(block)]
        if not kept[name]:
            del kept[name]
    return kept


def is_signed_thinking(block: object) -> bool:
    """Return whether a content block or Responses API item is signed or redacted thinking."""
    if not isinstance(block, Mapping):
        return False

    kind = str(block.get("type"))
    if kind == "non_standard":  # Unwrap LangChain's envelope.
        return is_signed_thinking(block.get("value"))
    if "thinking" not in kind and "reasoning" not in kind:
        return False

    match block:
        case {"format": str(provider)} if provider != "unknown":  # OpenRouter identifies the provider.
            return provider.startswith("anthropic")
        # The format that the OpenAI Agents SDK produces with LiteLLM.
        case {"provider_data": {"thinking_blocks": [_, *_] as blocks}}:
            return any(map(is_signed_thinking, blocks))
        case {"encrypted_content": str(signature), "id": str(identifier)} if signature:
            return not identifier.startswith("rs_")  # OpenAI's own reasoning items stay valid if the prompt changes.

    holders = [block, *(value for value in block.values() if isinstance(value, Mapping))]
    return kind.startswith("redacted") or any(one.get("signature") or one.get("redacted_content") for one in holders)
