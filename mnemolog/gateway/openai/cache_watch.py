"""Detect when long chats miss the provider's cache, which otherwise only shows on the bill."""

from __future__ import annotations

import logging

from mnemolog.domain.values.schema import Json

_log = logging.getLogger("mnemolog.gateway")
_LONG_PROMPT_TOKENS = 2_000
_BYTES_PER_TOKEN = 4
_MISSES_TO_WARN = 3
_MOST_MODELS = 1_000
"""The maximum number of models to track, since callers can send arbitrary names."""


class CacheWatch:
    """Warns once per model if long turns do not request caching, unless the model is seen to cache automatically."""

    def __init__(self) -> None:
        self._misses_left: dict[str | None, int] = {}

    def record_turn(self, model: str | None, request_bytes: int, usage: Json) -> None:
        """Record an answered turn that did not request caching. `usage` is empty if the response has none."""
        if len(self._misses_left) < _MOST_MODELS:
            self._misses_left.setdefault(model, _MISSES_TO_WARN)
        if not self._misses_left.get(model):
            return

        if _has_cached_tokens(usage):
            self._misses_left[model] = 0
            return

        tokens = usage.get("prompt_tokens")
        if not isinstance(tokens, int):
            tokens = request_bytes // _BYTES_PER_TOKEN
        if tokens < _LONG_PROMPT_TOKENS:
            return

        self._misses_left[model] -= 1
        if not self._misses_left[model]:
            _log.warning(
                "chat route: long turns with the model %r report no cached tokens, so each may be billed for the "
                "whole chat; add cache_control (Claude) or prompt_cache_options (GPT-5.6 and later) to the requests",
                model,
            )


def _has_cached_tokens(usage: Json) -> bool:
    """Return whether a response's usage has a cache hit, under OpenAI's, Anthropic's or DeepSeek's name."""
    details = usage.get("prompt_tokens_details")
    if isinstance(details, dict) and details.get("cached_tokens"):
        return True
    return bool(usage.get("cache_read_input_tokens") or usage.get("prompt_cache_hit_tokens"))
