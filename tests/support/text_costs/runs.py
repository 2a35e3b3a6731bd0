"""Generate repetitive texts: ordinary junk, and inputs that keep a pattern in one of its loops."""

import itertools
import random
import re
from collections.abc import Iterator
from re import _compiler, _parser
from typing import NamedTuple

NUMBER = "§"
"""A placeholder for a different number in each repetition, because identical sentences are often deduplicated."""
_SERIALS = itertools.count(100_000)
_LONGEST_UNIT = 200


class Run(NamedTuple):
    """A repetitive input: `head`, followed by repetitions of `unit`."""

    unit: str
    head: str = ""

    def make_text(self, length: int) -> str:
        """Return a unique text to defeat caches.

        It has an unusual ending, because patterns backtrack when they fail.
        """
        count = length // len(self.unit.replace(NUMBER, "10000"))
        if NUMBER in self.unit:
            body = "".join(self.unit.replace(NUMBER, str(10_000 + 7 * number)) for number in range(count))
        else:
            body = self.unit * count
        return f"{self.head}{body}\u00e9! Zebras {next(_SERIALS)}?"


JUNK = [
    *map(Run, " \n\t7aA.-=_/\\`\"'([{<*#\u6f22\U0001f600\u200d\u0663\u0f73\ufdfa"),
    *map(Run, ("\r\n", "\u0e01\u0e48", "\u0301\u0323", "1 ", "1,", "a.", "A. ", "aB3+", "| § ", "w§ ", "§\n")),
    *map(Run, ("Row § is up. ", "- item §\n", "f(a[§]);")),
]


def draw_runs(source: str | bytes, flags: int, seed: int) -> list[Run]:
    """Return repetitive inputs for a pattern: complete matches with gaps between them, and inputs for its loops."""
    chance = random.Random(f"{seed}{source!r}")
    try:
        nodes = _parser.parse(source if isinstance(source, str) else source.decode("latin-1"), flags & ~re.LOCALE)
    except (re.error, ValueError):  # The string is only a pattern fragment.
        return []

    runs = [Run(gap + _draw_match(nodes, chance)) for gap in (" ", " ", " ", " ", "\n", "")]
    for _ in range(2):
        runs += _iterate_loops(nodes, "", chance)
    return [run for run in dict.fromkeys(runs) if 0 < len(run.unit) <= _LONGEST_UNIT]


def _iterate_loops(nodes, head: str, chance: random.Random) -> Iterator[Run]:
    """For each loop in a parsed pattern, yield one input that stays in the loop and one that keeps re-entering it."""
    for code, value in nodes:
        if str(code).endswith("_REPEAT") and value[1] > 1:
            body = _draw_match(value[2], chance)
            yield Run(body, head)
            yield Run(head + body)
        for branch in _list_branches(code, value):
            yield from _iterate_loops(branch, head, chance)
        head += _draw_piece(code, value, chance)


def _list_branches(code, value) -> list:
    match str(code):
        case "BRANCH":
            return value[1]
        case "ATOMIC_GROUP":
            return [value]
        case "SUBPATTERN" | "ASSERT" | "ASSERT_NOT" | "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
            return [value[-1]]
    return []


def _draw_match(nodes, chance: random.Random) -> str:
    return "".join(_draw_piece(code, value, chance) for code, value in nodes)


def _draw_piece(code, value, chance: random.Random) -> str:
    """Return a short text that one node of a parsed pattern matches."""
    match str(code):
        case "LITERAL":
            return chr(value)
        case "IN" | "ANY" | "NOT_LITERAL":
            return _draw_character(code, value, chance)
        case "BRANCH" | "SUBPATTERN" | "ATOMIC_GROUP":
            return _draw_match(chance.choice(_list_branches(code, value)), chance)
        case "ASSERT" if value[0] < 0:  # a lookbehind
            return _draw_match(value[1], chance)
        case "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
            return "".join(_draw_match(value[2], chance) for _ in range(value[0] or chance.randrange(2)))
    return ""


def _draw_character(code, value, chance: random.Random) -> str:
    candidates = [*"a7 A.\n"]
    for kind, item in value if str(code) == "IN" else ():
        if str(kind) == "LITERAL":
            candidates.append(chr(item))
        elif str(kind) == "RANGE":
            candidates.append(chr(item[0]))
    pattern = _compiler.compile(_parser.SubPattern(_parser.State(), [(code, value)]))
    return chance.choice([*filter(pattern.match, candidates)] or [""])
