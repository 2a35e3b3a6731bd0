"""Find the new wording of a pinned rule, by the words that it shares with the old one."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

_WORD = re.compile(r"[\u3040-\u30ff\u4e00-\u9fff]|[^\W\u3040-\u30ff\u4e00-\u9fff]+")
"""A word, or one character of Chinese or Japanese, which have no spaces."""
_LEAST_SHARE = 0.6


class Rule(NamedTuple):
    """A shared note: its key, the digest of its file's path, its words, and those of them below its headings."""

    key: str
    origin: str
    words: frozenset[str]
    body_words: frozenset[str]


def parse_rule(key: str, origin: str, text: str) -> Rule:
    """Return a note with its words."""
    words = _find_words(text)
    return Rule(key, origin, words, words - _find_words(text.partition(": ")[0]) or words)


def find_successor(pinned: Rule, old_rules: Sequence[Rule], new_rules: Sequence[Rule]) -> Rule | None:
    """Return the new rule that has most of a pinned rule's words, at least 60%, and preferably on the same page.

    A rule does not count if it rewords another of the `old_rules`, such as the next row of a table.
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
