"""Find the tests that reach each mutant, and run them with the mutant switched on."""

from __future__ import annotations

import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from contextlib import closing
from enum import Enum
from pathlib import Path

from tools.mutants.finding import Mutant
from tools.mutants.runner import NO_MUTANT, CannotCollect, Result, Runner

_SURVEY_PATIENCE = 600
_IMPORTED_FILES = 3
"""How many test files are tried on a mutant that needs a new interpreter, which must collect them again."""


class Verdict(Enum):
    """What the tests made of a mutant."""

    CAUGHT = "caught"
    SURVIVED = "survived"
    SURVIVED_SOME = "survived the likeliest tests"
    UNREACHED = "changes nothing in any test"


class Trials:
    """The results of the tests without a mutant, and the trials that are chosen from them."""

    def __init__(self, copy: Path, mutants: Sequence[Mutant], on_import: Iterable[int], seconds: float) -> None:
        self.failing: list[str] = []
        """The tests that fail in the copy without any mutant, for example because they read the source."""
        self._copy = copy
        self._mutants = mutants
        self._on_import = set(on_import)
        self._seconds = seconds
        self._passed: dict[str, Result] = {}
        self._reaching: dict[int, list[str]] = defaultdict(list)
        self._passes_alone: dict[str, bool] = {}

    def survey(self, runner: Runner, tests: Sequence[str]) -> None:
        """Run tests without a mutant, and record the mutants that they reach."""
        while tests:
            results = list(runner.run(NO_MUTANT, tests, lambda _: _SURVEY_PATIENCE))
            for result in results:
                if result.outcome == "failed":
                    self.failing.append(result.test)
                elif result.outcome == "passed":
                    self._passed[result.test] = result
                    for number in result.reached:
                        self._reaching[number].append(result.test)
            tests = tests[max(len(results), 1) :]  # Continue after a test that has ended the process.

    def judge(self, runner: Runner, number: int) -> tuple[Verdict, str]:
        """Try a mutant, and return the verdict and the test that has caught it."""
        mutant, reaching = self._mutants[number], self._reaching[number]
        if number not in self._on_import:
            return self._try(runner, runner, number, self._rank(mutant, reaching))

        # The runner has already executed this code, so the mutant needs a new interpreter.
        tests = self._rank(mutant, reaching or self._passed)
        files = list(dict.fromkeys(map(_name_file, tests)))[:_IMPORTED_FILES]
        try:
            fresh = Runner(self._copy, files, len(self._mutants), number)
        except CannotCollect:
            return Verdict.CAUGHT, "an import"
        with closing(fresh):
            chosen = [test for test in tests if _name_file(test) in files]
            verdict, test = self._try(fresh, runner, number, chosen)
        return Verdict.SURVIVED_SOME if verdict is Verdict.SURVIVED and chosen != tests else verdict, test

    def _try(self, mutated: Runner, plain: Runner, number: int, tests: list[str]) -> tuple[Verdict, str]:
        if not tests:
            return Verdict.UNREACHED, ""

        deadline = time.monotonic() + self._seconds + self._passed[tests[0]].setup
        while tests:
            with closing(mutated.run(number, tests, self._find_patience)) as results:
                for result in results:
                    tests = tests[tests.index(result.test) + 1 :]
                    if result.outcome == "failed":
                        break
                    if tests and time.monotonic() > deadline:
                        return Verdict.SURVIVED_SOME, ""
                else:
                    break
            if self._check_alone(plain, result.test):
                return Verdict.CAUGHT, result.test
        return Verdict.SURVIVED, ""

    def _check_alone(self, runner: Runner, test: str) -> bool:
        """Return whether a test passes on its own. If it needs an earlier test, its failure says nothing."""
        if test not in self._passes_alone:
            results = runner.run(NO_MUTANT, [test], self._find_patience)
            self._passes_alone[test] = [result.outcome for result in results] == ["passed"]
        return self._passes_alone[test]

    def _find_patience(self, test: str) -> float:
        """Return the seconds after which a test counts as hanging."""
        result = self._passed.get(test, Result(test, ""))
        return 30 + 5 * (result.seconds + result.setup)

    def _rank(self, mutant: Mutant, tests: Iterable[str]) -> list[str]:
        """Put first the tests that are quick, that share words with the mutant, and that differ from each other."""
        words = _split_words(str(mutant))
        costs = {
            test: (0.05 + self._passed[test].seconds + self._passed[test].setup)
            / (1 + len(words & _split_words(test))) ** 3
            for test in tests
        }
        cases: Counter[str] = Counter()
        for test in sorted(costs, key=costs.__getitem__):
            function = test.partition("[")[0]
            cases[function] += 1
            costs[test] *= cases[function]
        return sorted(costs, key=costs.__getitem__)


def _name_file(test: str) -> str:
    return test.partition("::")[0]


def _split_words(text: str) -> set[str]:
    return {word[:5] for word in re.findall(r"[a-z]{4,}", text.lower())} - {"alway", "witho", "mnemo"}
