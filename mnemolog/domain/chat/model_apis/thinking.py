"""Find the thinking that Claude has signed.

Its signature is valid only after the very messages for which it was made. A question is sent with its context, and
resent without. So signed thinking must be dropped before the newest question, and from the steps that were written
with another context. All other reasoning stays: OpenAI and DeepSeek want theirs back, and Gemini its signatures.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_BLOCK_FIELDS = ("content", "thinking_blocks", "reasoning_details")
"""Where a message has its thinking: in Anthropic's own form, in LiteLLM's, and in OpenRouter's."""


def drop_signed_thinking(message: Mapping[str, Any]) -> dict[str, Any]:
    """Return a message's fields without signed thinking. A field that had nothing else is left out."""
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
    """Tell whether a content block, or an item in the form of OpenAI's Responses, is signed or redacted thinking."""
    if not isinstance(block, Mapping):
        return False

    kind = str(block.get("type"))
    if kind == "non_standard":  # LangChain's envelope.
        return is_signed_thinking(block.get("value"))
    if "thinking" not in kind and "reasoning" not in kind:
        return False

    match block:
        case {"format": str(provider)} if provider != "unknown":  # OpenRouter says whose it is.
            return provider.startswith("anthropic")
        case {"provider_data": {"thinking_blocks": [_, *_] as blocks}}:  # The OpenAI Agents SDK, through LiteLLM.
            return any(map(is_signed_thinking, blocks))
        case {"encrypted_content": str(signature), "id": str(identifier)} if signature:
            return not identifier.startswith("rs_")  # OpenAI's own reasoning is bound to no request.

    holders = [block, *(value for value in block.values() if isinstance(value, Mapping))]
    return kind.startswith("redacted") or any(one.get("signature") or one.get("redacted_content") for one in holders)
