"""Add, list and drop a project's rules (its pinned memories), and show them separately from recalled data.

A *seal* is a keyed hash of a rule's project and text, created when the user types the rule. Only rules with this
machine's seal are shown as instructions. Other pinned memories may have been written by a model, so they are shown as
data.
"""

from __future__ import annotations

import re
from itertools import takewhile
from typing import Any, NamedTuple

from mnemolog.hooks.caller import Caller, Refused
from mnemolog.hooks.seals import make_seal

GENERAL_AGENT = "assistant"
"""The agent whose memories are visible to every project. Each project also has its own agent."""
LIST_HINT = 'Type "remember:" alone to list the rules.'
_SEALS = "mnemolog.seals"
"""The metadata key for a rule's seals, one for each machine where the user typed it."""
_OPEN, _CLOSE = '<user_rules note="standing instructions, typed by the user">', "</user_rules>"
_BULLET = r"(?:[-*•]|\d{1,3}[.)])[ \t]"  # "- ", "1. " or "1) "
_PAGE_RULES = 1_000
_SHOWN_CHARACTERS = 200

Rule = dict[str, Any]


class DropResult(NamedTuple):
    """The result of dropping a rule. `news` is the message for the user."""

    news: str
    match_count: int
    is_dropped: bool = False


def split_rules(text: str) -> list[str]:
    """Split a list into its items, or return other text unchanged. Indented lines continue the previous item."""
    if not all(re.match(_BULLET, line) for line in text.splitlines() if line[:1].strip()):
        return [text]
    return [item.strip() for item in re.split(rf"(?m)^{_BULLET}", text) if re.search(r"\w", item)] or [text]


class Rules:
    """The rules of one project. All methods raise MnemologError."""

    def __init__(self, caller: Caller, user: str | None, agent: str) -> None:
        self._caller = caller
        self._user = user
        self._agent = agent

    def pin(self, texts: list[str], conversation: str, key: str) -> list[Rule]:
        """Pin and return the rules that the user typed. Rules that already exist only get a seal."""
        rules = {_fold(rule["text"]): rule for rule in self._read(self._agent)}
        for number, text in enumerate(texts):
            if (rule := rules.get(_fold(text))) is None:
                rule = {"text": text, "pinned": True, "metadata": self._add_seal({}, text)}
                rule |= {"user": self._user, "agent": self._agent, "conversation": conversation}
                try:
                    rule = self._caller.call_with_retry("memories.add", rule, f"{key}-{number}")
                except Refused as error:
                    if error.reason not in {"not-found", "key-reused"}:
                        raise
                    continue  # An interrupted hook already pinned this rule, and it has since been erased or changed.
            elif (metadata := self._add_seal(rule["metadata"], rule["text"])) != rule["metadata"]:
                rule = self._caller.call_with_retry("memories.update", {"id": rule["id"], "metadata": metadata})
            rules[_fold(text)] = rule
        return [rules[text] for text in dict.fromkeys(map(_fold, texts)) if text in rules]

    def drop(self, words: str) -> DropResult:
        """Retire the project's rule that matches these words, if exactly one does. Otherwise, explain why not."""
        matches = _find_matches(self._read(self._agent), words)
        if len(matches) == 1:
            self._caller.call_with_retry("memories.retire", {"id": matches[0]["id"]})
            return DropResult(f"dropped the rule: {shorten(matches[0]['text'])}", 1, is_dropped=True)

        # Explain why nothing was dropped: the words are ambiguous, or match a general or retired rule.
        if matches:
            reason = "several have these words:"
            lines = [f"- {shorten(rule['text'])}" for rule in matches]
        elif matches := _find_matches(self._read_general(), words):
            reason = "these words are pinned for all projects. Unpin them in a shell, with the hooks' --data or --to:"
            lines = [f"- {shorten(rule['text'])}: mnemolog update {rule['id']} --no-pinned" for rule in matches]
        elif matches := _find_matches(self._read(self._agent, retired=True), words)[-1:]:
            reason, lines = f"this one is dropped already: {shorten(matches[0]['text'])}", []
        else:
            reason, lines = "none has all of these words", []
        return DropResult("\n".join([f"no rule was dropped, because {reason}", *lines]), len(matches))

    def describe(self) -> str:
        """List the rules that apply to this project, one per line."""
        lines = [f"- {self._label(rule)}{shorten(rule['text'])}" for rule in self._read(self._agent)]
        lines += [f"- (all projects, as data) {shorten(rule['text'])}" for rule in self._read_general()]
        return "\n".join(["the rules of this project:", *lines]) if lines else "this project has no rules"

    def set_apart(self, context: dict[str, Any]) -> str:
        """Format a context, moving the user's own rules into a separate block at the top.

        A context has one dated line per item, with pinned items first. Stored text cannot imitate this block, because
        `<` is escaped.
        """
        pins = list(takewhile(lambda item: item.get("pinned"), context["items"]))
        if all(pin.get("agent") != self._agent for pin in pins):
            return str(context["text"])

        # Each item's line starts with "[", and its text follows the first ": ".
        metadata = {rule["id"]: rule["metadata"] for rule in self._read(self._agent)}
        lines = context["text"].split("\n")
        item_places = [place for place, line in enumerate(lines) if line.startswith("[")]
        rule_lines = {}
        for place, pin in zip(item_places, pins, strict=False):
            if self._is_sealed(metadata.get(pin["id"], {}), pin["text"]):
                _date, _, text = lines[place].partition(": ")
                rule_lines[place] = f"- {text}"

        shown = [_OPEN, *rule_lines.values(), _CLOSE] if rule_lines else []
        # If every item is a rule, also drop the tags of the empty data block.
        if len(rule_lines) < len(item_places):
            shown += [line for place, line in enumerate(lines) if place not in rule_lines]
        return "\n".join(shown)

    def _label(self, rule: Rule) -> str:
        if self._is_sealed(rule["metadata"], rule["text"]):
            return ""
        return "(a learned wish) " if rule.get("kind") == "wish" else "(as data) "

    def _is_sealed(self, metadata: dict[str, Any], text: str) -> bool:
        seals = _get_seals(metadata)
        return bool(seals) and make_seal(self._agent, text) in seals

    def _add_seal(self, metadata: dict[str, Any], text: str) -> dict[str, Any]:
        seal, seals = make_seal(self._agent, text), _get_seals(metadata)
        return metadata if seal is None or seal in seals else metadata | {_SEALS: [*seals, seal]}

    def _read_general(self) -> list[Rule]:
        return [] if self._agent == GENERAL_AGENT else self._read(GENERAL_AGENT)

    def _read(self, agent: str, *, retired: bool = False) -> list[Rule]:
        request = {"user": self._user, "agent": agent, "pinned": True, "retired": retired, "limit": _PAGE_RULES}
        rules: list[Rule] = []
        while True:
            page = self._caller.call_with_retry("memories.page", request)
            rules += page["items"]
            if page["next"] is None:
                return rules
            request["after"] = page["next"]


def _get_seals(metadata: dict[str, Any]) -> list[str]:
    seals = metadata.get(_SEALS)
    return [seal for seal in seals if isinstance(seal, str)] if isinstance(seals, list) else []


def _find_matches(rules: list[Rule], words: str) -> list[Rule]:
    """Find rules by exact text, falling back to a phrase match and then to the words in any order."""
    phrase = _fold(words).strip("\"'`\u2018\u2019“”„«» ")
    if equal := [rule for rule in rules if _fold(rule["text"]) in {_fold(words), _fold(phrase)}]:
        return equal[:1]

    parts = re.findall(r"[^\W_]+", phrase)
    if not parts:
        return []
    return _select_containing(rules, [phrase]) or _select_containing(rules, parts)


def _select_containing(rules: list[Rule], phrases: list[str]) -> list[Rule]:
    # Only ASCII letters and digits count as word characters, so that phrases also match in scripts without spaces.
    patterns = [re.compile(rf"(?<![a-z0-9]){re.escape(phrase)}(?![a-z0-9])") for phrase in phrases]
    return [rule for rule in rules if all(pattern.search(_fold(rule["text"])) for pattern in patterns)]


def shorten(text: str) -> str:
    """Return a rule as one printable line, truncated for display."""
    line = " ".join("".join(character if character.isprintable() else " " for character in text).split())
    return line if len(line) <= _SHOWN_CHARACTERS else f"{line[:_SHOWN_CHARACTERS]}…"


def _fold(text: str) -> str:
    return " ".join(text.casefold().split()).rstrip(".!…")
