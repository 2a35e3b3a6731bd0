"""Find the reworded version of a pinned rule by looking for shared words."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from mnemolog.client.importer.units.unit import ONE_ROW, PART_NAME

_WORD = re.compile(r"[\u3040-\u30ff\u4e00-\u9fff]|[^\W\u3040-\u30ff\u4e00-\u9fff]+")
"""Matches a word, or a single Chinese or Japanese character, since those scripts have no spaces."""
_LEAST_SHARE = 0.6
"""A new rule counts as a rewording if it contains this fraction of the words in the old rule or line."""


class Rule(NamedTuple):
    """A shared memory, split into words for comparison. `body_words` excludes the headings."""

    key: str
    origin: str
    words: frozenset[str]
    body_words: frozenset[str]
    headings: str
    lines: Sequence[str]


def parse_rule(key: str, origin: str, text: str) -> Rule:
    """Split a memory such as "Travel / Hotels: Book early." into its headings, lines and words."""
    headings, _, body = PART_NAME.sub("", text).partition(": ")
    words = _find_words(f"{headings} {body}")
    body_words = words - _find_words(headings)
    return Rule(key, origin, words, body_words or words, headings, body.splitlines())


def find_successors(pinned: Rule, old_rules: Sequence[Rule], new_rules: Sequence[Rule]) -> list[str]:
    """Return the keys of the new rules that inherit a pin.

    A section is split again when its size changes, so each pinned line is also tracked within its section.
    """
    best = find_successor(pinned, old_rules, new_rules)
    successors = [best] if best else []
    if len(pinned.lines) <= 1:
        return [rule.key for rule in successors]

    section = [rule for rule in new_rules if rule.origin == pinned.origin and _share_section(rule, pinned)]
    for line in pinned.lines:
        words = _find_words(line)
        # List the existing successors first so that they win ties. This avoids pinning a second rule for the same line.
        closest = max([*successors, *section], key=partial(_rate_line, line, words), default=None)
        if closest and closest not in successors and len(words & closest.words) >= max(_LEAST_SHARE * len(words), 1):
            successors.append(closest)
    return [rule.key for rule in successors]


def _share_section(rule: Rule, other: Rule) -> bool:
    """Return whether `rule` is in the same section as `other`, or in a subsection. Always false for table rows."""
    is_row = any(ONE_ROW in line for line in rule.lines)
    return not is_row and f"{rule.headings} / ".startswith(f"{other.headings} / ")


def _rate_line(line: str, words: frozenset[str], rule: Rule) -> tuple[bool, int]:
    return line in rule.lines, len(words & rule.words)


def find_successor(pinned: Rule, old_rules: Sequence[Rule], new_rules: Sequence[Rule]) -> Rule | None:
    """Find the reworded version of a pinned rule, preferring rules on the same page.

    It must contain at least 60% of the words in the pinned rule's body. We skip rules that reword another of the
    `old_rules`, such as the next row of a table.
    """

    def rank(rule: Rule) -> tuple[bool, int, int]:
        return rule.origin == pinned.origin, len(pinned.words & rule.words), -len(rule.words)

    def rewords_another(rule: Rule) -> bool:
        if pinned.body_words <= rule.words:
            return False
        least_likeness = max(_compare(pinned, rule), _LEAST_SHARE)
        return any(_compare(other, rule) > least_likeness for other in old_rules)

    least_words = max(_LEAST_SHARE * len(pinned.body_words), 1)
    similar_rules = [rule for rule in new_rules if len(pinned.body_words & rule.words) >= least_words]
    return next((rule for rule in sorted(similar_rules, key=rank, reverse=True) if not rewords_another(rule)), None)


def _compare(rule: Rule, other: Rule) -> float:
    """Return the Jaccard index of two rules' words."""
    return len(rule.words & other.words) / (len(rule.words | other.words) or 1)


def _find_words(text: str) -> frozenset[str]:
    return frozenset(_WORD.findall(text.casefold()))
