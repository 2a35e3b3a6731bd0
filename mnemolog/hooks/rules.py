"""A project's rules, which are its pinned memories, and the prompts that add, list and drop them."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from mnemolog.hooks.caller import Caller

GENERAL_AGENT = "assistant"
_ORDER = re.compile(r"(remember|forget)[ \t]{0,3}[:\uff1a]", re.IGNORECASE)
_SAID = "mnemolog.said"
"""Metadata of a rule: when its prompt was stored."""
_PAGE_RULES = 1_000
_SHOWN_CHARACTERS = 200

Rule = dict[str, Any]


class RuleOrder(NamedTuple):
    """A prompt about rules. The `verb` is "remember", "forget" or "list"."""

    verb: str
    text: str


def parse_order(prompt: str) -> RuleOrder | None:
    """Return what a prompt asks of the rules, if anything."""
    if (order := _ORDER.match(prompt)) is None:
        return None
    text = prompt[order.end() :].strip()
    return RuleOrder(order[1].lower() if text else "list", text)


class Rules:
    """The rules of one project. All methods raise MnemologError."""

    def __init__(self, caller: Caller, user: str | None, agent: str) -> None:
        self._caller = caller
        self._user = user
        self._agent = agent

    def pin(self, text: str, prompt: dict[str, Any], key: str) -> Rule:
        """Pin the rule of a stored prompt, unless the project has it already."""
        for rule in self._read(self._agent):
            if _fold(rule["text"]) == _fold(text):
                return rule
        rule = {"text": text, "pinned": True, "metadata": {_SAID: prompt["created"]}}
        owner = {"user": self._user, "agent": self._agent, "conversation": prompt["conversation"]}
        return dict(self._caller.call_patiently("memories.add", rule | owner, key))

    def find(self, words: str) -> list[Rule]:
        """Return the rule with this text, or else all that contain these words."""
        rules = self._read(self._agent)
        phrase = re.compile(rf"(?<![a-z0-9]){re.escape(_fold(words))}(?![a-z0-9])")
        equal = [rule for rule in rules if _fold(rule["text"]) == _fold(words)]
        return equal[:1] or [rule for rule in rules if _fold(words) and phrase.search(_fold(rule["text"]))]

    def drop(self, rule: Rule) -> str:
        """Retire a rule, and return the news. Its turn is withdrawn, or a search would bring the rule back."""
        if rule["conversation"] and (since := rule["metadata"].get(_SAID)):
            turn = {"conversation": rule["conversation"], "since": since, "until": rule["created"]}
            owner = {"user": self._user, "agent": self._agent}
            self._caller.call_patiently("undo.apply", turn | owner | {"keep_answers": True})
        # The undo leaves a rule that was changed since, and an imported one has other times.
        if any(current["id"] == rule["id"] for current in self._read(self._agent)):
            self._caller.call_patiently("memories.retire", {"id": rule["id"]})
        return f"dropped the rule: {shorten(rule['text'])}"

    def describe(self) -> str:
        """Return the rules that the project's conversations get, one on each line."""
        lines = [f"- {shorten(rule['text'])}" for rule in self._read(self._agent)]
        if self._agent != GENERAL_AGENT:
            lines += [f"- (all projects) {shorten(rule['text'])}" for rule in self._read(GENERAL_AGENT)]
        return "\n".join(["the rules of this project:", *lines]) if lines else "this project has no rules"

    def _read(self, agent: str) -> list[Rule]:
        request = {"user": self._user, "agent": agent, "pinned": True, "limit": _PAGE_RULES}
        rules: list[Rule] = []
        while True:
            page = self._caller.call_patiently("memories.page", request)
            rules += page["items"]
            if page["next"] is None:
                return rules
            request["after"] = page["next"]


def explain_mismatch(matches: list[Rule]) -> str:
    """Return why no rule was dropped."""
    if not matches:
        return "no rule was dropped, because none of this project has these words"
    lines = (f"- {shorten(rule['text'])}" for rule in matches)
    return "\n".join(["no rule was dropped, because several have these words:", *lines])


def shorten(text: str) -> str:
    """Return a rule as one line that a terminal shows as it is."""
    line = " ".join("".join(character if character.isprintable() else " " for character in text).split())
    return line if len(line) <= _SHOWN_CHARACTERS else f"{line[:_SHOWN_CHARACTERS]}…"


def _fold(text: str) -> str:
    return " ".join(text.casefold().split()).rstrip(".!…")
