"""Return whether a call is surely slower than linear, also on a busy machine.

1. Only the thread's CPU time is read, with the collector off, and only ratios are compared.
2. A run is timed at 4 KB and 16 KB. Only a suspect goes on, four times as long each time, under a cap on CPU time.
3. The sizes alternate, and the least of three times counts. A finding needs a ratio of 9 at 30 ms or more, where linear
   work has 4 and quadratic work 16.
4. The step before or after needs that ratio too. Linear work can jump once, where it outgrows the memory that it had.
"""

import gc
import random
import signal
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import NamedTuple

from tests.support.text_costs.runs import JUNK, Run

_START, _GROWTH, _SHORTEST, _LONGEST = 4_096, 4, 64, 1 << 20
_SUSPECT_RATIO, _SLOW_RATIO = 6, 9
_NOISE_SECONDS, _SURE_SECONDS, _CAP_SECONDS = 0.000_025, 0.03, 1.0
_RETRIES = 2


class Subject(NamedTuple):
    """A function to time. `prepare` turns a text into a call, and `runs` are inputs derived from its source."""

    name: str
    prepare: Callable[[str], Callable[[], object]]
    runs: Sequence[Run]
    takes_junk: bool = True
    prefers_matches: bool = False
    """Whether to try complete matches first, because the subject only does work after a pattern matches."""


class _TooSlow(BaseException):
    """Raised when the CPU time cap is reached. This can interrupt `re`, which checks for signals while matching."""


def find_slow(subjects: Iterable[Subject], seed: int, most_runs: int) -> dict[str, str]:
    """Return the first slow input and its timings for each subject that has one."""
    findings = {}
    for subject in subjects:
        _measure(subject, Run("Caf\u00e9 12. "), 100, cap=30)  # Warm up: load word lists and compile patterns.
        for run in _choose_runs(subject, seed, most_runs):
            if growth := _find_growth(subject, run):
                findings[subject.name] = f"{run!a}: {growth}"
                break
    return findings


def _choose_runs(subject: Subject, seed: int, most_runs: int) -> list[Run]:
    """Return up to `most_runs` inputs: two thirds derived from the subject's source, and the rest generic junk."""
    chance = random.Random(f"{seed}{subject.name}")
    own = chance.sample(subject.runs, len(subject.runs))
    if subject.prefers_matches:
        own.sort(key=lambda run: not run.unit.startswith(" ") or bool(run.head))
    junk = chance.sample(JUNK, min(len(JUNK), most_runs // 3)) if subject.takes_junk else []
    return own[: most_runs * 2 // 3] + junk


def _find_growth(subject: Subject, run: Run) -> str:
    """Return the timings for two input lengths if the growth is clearly superlinear, or "" otherwise."""
    length = _START
    short = _measure(subject, run, length, 2 * _SURE_SECONDS)
    while short >= _SURE_SECONDS and length > _SHORTEST:  # Already slow, so compare with a shorter input.
        length //= _GROWTH
        short = _measure(subject, run, length, 2 * _SURE_SECONDS)

    while length < _LONGEST and _NOISE_SECONDS < short < _CAP_SECONDS / _SLOW_RATIO:
        length *= _GROWTH
        cap = 1.5 * max(_SLOW_RATIO * short, _SURE_SECONDS)
        long = _measure(subject, run, length, cap)
        for _ in range(_RETRIES):
            if _is_slow(short, long):
                short = min(short, _measure(subject, run, length // _GROWTH))
                long = min(long, _measure(subject, run, length, cap))

        if _is_slow(short, long) and _has_slow_neighbour(subject, run, length, short, long):
            return f"{long:.3f} s or more for {length:,} characters, and {short:.4f} s for a quarter"
        if long < _SUSPECT_RATIO * short:
            break
        short = long
    return ""


def _is_slow(short: float, long: float) -> bool:
    return long >= max(_SURE_SECONDS, _SLOW_RATIO * short)


def _has_slow_neighbour(subject: Subject, run: Run, length: int, short: float, long: float) -> bool:
    """Return whether the step before or after the one that ends at `length` is slow too."""
    if short >= _SLOW_RATIO * _measure(subject, run, length // _GROWTH**2):
        return True
    return _is_slow(long, _measure(subject, run, length * _GROWTH, 1.5 * _SLOW_RATIO * long))


def _measure(subject: Subject, run: Run, length: int, cap: float = _CAP_SECONDS) -> float:
    call = subject.prepare(run.make_text(length))
    begun = time.thread_time()
    with suppress(_TooSlow), _cap_time(cap):
        call()
    return time.thread_time() - begun


@contextmanager
def _cap_time(seconds: float) -> Iterator[None]:
    def stop(*_: object) -> None:
        if is_armed:
            raise _TooSlow

    is_armed = True
    previous = signal.signal(signal.SIGVTALRM, stop)
    gc.disable()
    try:
        signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
        yield
    finally:
        is_armed = False
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)
        gc.enable()
