"""Measure how long each activity of the workload was interrupted."""

from collections import defaultdict
from itertools import pairwise
from typing import NamedTuple


class Pause(NamedTuple):
    """An activity's longest time without a success in any of its lanes."""

    seconds: float
    overrun: float
    """How long after the end of the fault the last lane resumed. It is 0 if all lanes resumed before."""


_NOTICEABLE_SECONDS = 10
"""Lanes repeat every few seconds, so a shorter gap is not an interruption."""


def measure_pauses(history, began, healed, ended):
    """Return each activity's pause, for a fault from `began` to `healed` in a workload that ran until `ended`."""
    successes = defaultdict(list)
    for operation in history:
        if operation.lane:
            is_success = operation.result == "ok" and began < operation.ended < ended
            successes[operation.lane] += [operation.ended] if is_success else []

    gaps = defaultdict(list)
    for lane, times in successes.items():
        gaps[lane.activity] += pairwise([began, *sorted(times), ended])

    def measure(spans):
        interruptions = [(start, end) for start, end in spans if end - start > _NOTICEABLE_SECONDS]
        # The end of a fault can itself interrupt the service, so a gap that begins just afterwards counts too.
        ends = [end for start, end in interruptions if start < healed + _NOTICEABLE_SECONDS]
        return Pause(max(end - start for start, end in spans), max([healed, *ends]) - healed)

    return {activity: measure(spans) for activity, spans in gaps.items()}
