"""Extract a message's speech, without tool calls, reasoning or recalled context. Only speech is recalled or learned."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from mnemolog.domain.chat.model_apis.finish_reasons import UNFINISHED

NO_WORDS = "\u2060"
"""The stored content of a reply without text. Facts cannot have empty content, so we use an invisible character."""
NEEDS_REPLY = "mnemolog.needs_reply"
"""A legacy flag (0.3.0) that hides a prompt until the next message, in case a guardrail blocks it."""
ABOUT_RULES = "mnemolog.about_rules"
"""Marks a turn that manages rules. Such turns are not speech, or they would duplicate the rule and outlive it."""
_SPEAKING_ROLES = frozenset({"USER", "ASSISTANT"})
# Matches a context block: `<recalled note="…">…</recalled>`. A truncated block ends at the next empty line, because
# contexts contain none.
_RECALLED = re.compile(
    r"<recalled(?: [^<>]*)?>[^<]*</recalled>|<recalled note=[^<>]*>.*?(?:\n\n|</recalled>|\Z)", re.DOTALL
)
# Matches the block in which hooks show pinned memories to the model as rules.
_RULES = re.compile(r"<user_rules note=[^<>]*>[^<]*</user_rules>")
_REASONING_NAMES = "think|thinking|thought|reasoning"
_REASONING_TAG = re.compile(rf"<(/?)(?:{_REASONING_NAMES})>", re.IGNORECASE)  # group 1 is "/" in a closing tag
# Matches a `<think>` block, which may be unclosed, and captures its content.
_LEADING_REASONING = re.compile(
    rf"\s*+<(?:{_REASONING_NAMES})>(.*?)(?:</(?:{_REASONING_NAMES})>\s*+|\Z)", re.IGNORECASE | re.DOTALL
)
_ENCLOSING_PAIRS = frozenset({'""', "''", "\u201c\u201d", "\u2018\u2019", "«»", "「」", "()", "[]", "**"})
# Matches placeholders such as `[image]`, `[Image #2]` or `[input_file]`.
_PLACEHOLDER = re.compile(
    r"\[(?:message|reasoning|(?:input_)?(?:image|audio|file)|photo|video|attachment)(?: #?\d+)?\]", re.IGNORECASE
)


def extract_speech(row: Mapping[str, Any]) -> str:
    """Return what the user or assistant said in a message, or "" if it is not speech.

    This excludes other roles, tool calls, reasoning, image placeholders, embedded contexts, turns about rules, and
    interrupted replies.
    """
    if row["role"] not in _SPEAKING_ROLES:
        return ""
    metadata = row.get("metadata")
    if metadata and (_is_machinery(metadata) or _has_mark(row, ABOUT_RULES) or _read_mark(row, UNFINISHED) == "failed"):
        return ""
    return strip_machinery(row["content"], by_assistant=row["role"] == "ASSISTANT")


def needs_reply(row: Mapping[str, Any]) -> bool:
    """Return whether a message is flagged to stay hidden until another message follows it."""
    return _has_mark(row, NEEDS_REPLY)


def _has_mark(row: Mapping[str, Any], mark: str) -> bool:
    return _read_mark(row, mark) is True


def _read_mark(row: Mapping[str, Any], mark: str) -> object:
    metadata = row.get("metadata") or ""
    return json.loads(metadata).get(mark) if mark in metadata else None


def strip_machinery(text: str, *, by_assistant: bool = False) -> str:
    """Remove recalled context and the assistant's reasoning from a text. A media placeholder becomes ""."""
    speech = text
    if "<" in speech:
        speech = _RECALLED.sub("", speech)
        speech = _strip_reasoning(speech) if by_assistant else speech
    if speech == NO_WORDS or _PLACEHOLDER.fullmatch(speech.strip()):
        return ""
    return text if speech == text else speech.strip()  # an unchanged text keeps its white space


def strip_recalled(text: str) -> str:
    """Remove the blocks of recalled context and user rules from a model's instructions.

    Text that merely mentions the tags, such as "<recalled> and </recalled>", is kept.
    """
    if "<" not in text:
        return text
    stripped = _RECALLED.sub(lambda block: "" if "\n" in block[0] or "note=" in block[0] else block[0], text)
    stripped = _RULES.sub("", stripped)
    return text if stripped == text else stripped.strip()


def split_leading_reasoning(text: str) -> tuple[str, str]:
    """Split a text into its leading reasoning and the rest. The last reasoning block may be unclosed."""
    reasoning = []
    start = 0
    while block := _LEADING_REASONING.match(text, start):
        reasoning.append(block[1].strip())
        start = block.end()
    return "\n\n".join(filter(None, reasoning)), text[start:]


def _strip_reasoning(text: str) -> str:
    """Remove each pair of reasoning tags and its content. A lone tag inside a sentence is just a mention, and is kept.

    "<think>Hm.</think>Yes."  ->  "Yes."
    "Hm.</think>Yes."         ->  "Yes."
    "<think>Hm"               ->  ""
    """
    kept: list[str] = []
    start = 0  # the text before this index has been kept or dropped
    opening = None
    backticks = counted_to = 0  # an odd number of backticks means that a tag is inside code
    for tag in _REASONING_TAG.finditer(text):
        if not tag[1]:
            opening = opening or tag
        elif opening is not None:
            kept.append(text[start : opening.start()])
            start = tag.end()
            opening = None
        elif start == 0:  # a closing tag without an opening tag
            backticks += text.count("`", counted_to, tag.start())
            counted_to = tag.start()
            if not _is_mention(text, tag, is_in_code=backticks % 2 == 1):
                # Treat the preceding text as reasoning, since some chat templates put the opening tag in the prompt.
                start = tag.end()

    rest = text[start:]
    was_cut_off = opening is not None and rest.lstrip().startswith(opening[0])
    return "".join(kept) + ("" if was_cut_off else rest)


def _is_mention(text: str, tag: re.Match[str], *, is_in_code: bool) -> bool:
    """Return whether a lone closing tag is just being mentioned: between words, in code, or in quotes."""
    before, after = text[tag.start() - 1 : tag.start()], text[tag.end() : tag.end() + 1]
    if "\n" in (before, after):
        return False
    return before == " " or is_in_code or before + after in _ENCLOSING_PAIRS


def _is_machinery(metadata: str | None) -> bool:
    """Return whether the metadata contains an OpenAI Agents SDK item other than a text message.

    The item is JSON text within the JSON: `{"format": "openai-agents", "item": "{…}"}`.
    """
    if not metadata or '"item"' not in metadata:
        return False
    try:
        item = json.loads(json.loads(metadata)["item"])
    except (KeyError, TypeError, ValueError, RecursionError):
        return False
    if not isinstance(item, dict):
        return False

    kind = str(item.get("type", "message"))
    if kind != "message":  # Make sure that this is an SDK item, since a caller's metadata may also use the key `item`.
        return '"openai-agents"' in metadata or kind == "reasoning" or kind.endswith(("_call", "_output"))

    parts = item.get("content")
    if "role" not in item or not isinstance(parts, list):
        return False
    return not any(isinstance(part, dict) and (part.get("text") or part.get("refusal")) for part in parts)
