"""Price a chat's prompts under providers' documented caching rules, in units of uncached input tokens."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from statistics import mean
from typing import Any

Prompt = Sequence[Mapping[str, Any]]
COLUMNS = ("No cache", "Prefix cache", "Breakpoints", "With pauses", "Unmarked", "Whole requests")
_TOKEN_CHARACTERS, _MESSAGE_TOKENS = 4, 4
_LEAST_CACHED_TOKENS = 1_024
_READ_PRICE, _WRITE_PRICE = 0.1, 1.25
_TURNS_BETWEEN_PAUSES = 10


def price_prompts(prompts: Sequence[Prompt]) -> list[float]:
    """Return the mean cost of a prompt for each of the `COLUMNS`."""
    return [
        _price(prompts, lambda _: ()),
        _price(prompts, lambda prompt: range(len(prompt))),
        _price(prompts, _list_breakpoints, _WRITE_PRICE),
        _price(prompts, _list_breakpoints, _WRITE_PRICE, has_pauses=True),
        _price(prompts, _list_end, _WRITE_PRICE),
        _price(prompts, _list_end),
    ]


def get_words(message: Mapping[str, Any]) -> str:
    """Return a message's text. Caches treat a string like a list with one text part."""
    content = message["content"]
    return content if isinstance(content, str) else "".join(part["text"] for part in content)


def _price(
    prompts: Sequence[Prompt],
    list_written: Callable[[Prompt], Iterable[int]],
    write_price: float = 1.0,
    *,
    has_pauses: bool = False,
) -> float:
    """Return the mean cost of a prompt, if the cache stores the prefixes chosen by `list_written`."""
    cached: set[int] = set()
    costs = []
    for number, prompt in enumerate(prompts):
        if has_pauses and number % _TURNS_BETWEEN_PAUSES == _TURNS_BETWEEN_PAUSES // 2:
            cached.clear()

        prefixes = _list_prefixes(prompt)
        read = max((size for key, size in prefixes if key in cached and size >= _LEAST_CACHED_TOKENS), default=0)
        cached |= {prefixes[place][0] for place in list_written(prompt)}

        _, total = prefixes[-1]
        costs.append(_READ_PRICE * read + (write_price if total >= _LEAST_CACHED_TOKENS else 1) * (total - read))
    return mean(costs)


def _list_prefixes(prompt: Prompt) -> list[tuple[int, float]]:
    key, size = 0, 0.0
    prefixes = []
    for message in prompt:
        key = hash((key, message["role"], get_words(message)))
        size += len(get_words(message)) / _TOKEN_CHARACTERS + _MESSAGE_TOKENS
        prefixes.append((key, size))
    return prefixes


def _list_breakpoints(prompt: Prompt) -> list[int]:
    marked = [
        place
        for place, message in enumerate(prompt)
        if isinstance(message["content"], list) and any("cache_control" in part for part in message["content"])
    ]
    return [*marked, *_list_end(prompt)]


def _list_end(prompt: Prompt) -> list[int]:
    return [len(prompt) - 1]
