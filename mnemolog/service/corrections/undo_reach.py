"""Limit how many answers an undo checks, since a shared memory may have reached every answer in a tenant."""

from __future__ import annotations

from contextlib import aclosing

from mnemolog.domain.copies.reversal import reverse
from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.sharing import is_shared
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.service.corrections.undo_selection import UNDO_LIMIT, Selection, parse_period
from mnemolog.service.echoes.readers import iterate_given
from mnemolog.service.errors import ServiceError
from mnemolog.service.ports import Ports

_CLOCK_SKEW = 3_600 * SECOND
"""The allowance for clock skew between the sequencers that timestamp an answer and a shared memory."""


def find_answer_period(selection: Selection) -> range:
    """Return the period (µs) in which to check answers. Raises ServiceError if the requested period is empty."""
    request = selection.request
    period = parse_period(request.answers_since, request.answers_until, "answers_")
    if selection.messages or not all(map(is_shared, selection.memories)):
        return period

    # Skip answers from before the earliest undone write, since they cannot have used it.
    times = [fact.time for facts in selection.facts.values() for fact in facts if selection.covers(fact)]
    return range(max(period.start, min(times, default=0) - _CLOCK_SKEW), period.stop)


async def check_reach(ports: Ports, tenant: str, selection: Selection, period: range) -> None:
    """Raise ServiceError early if the undone shared memories were used in too many answers.

    The error names the time at which to split the undo.
    """
    shared_ids = [row["id"] for row in selection.memories if is_shared(row) and not selection.request.of]
    # A cheap upper bound, over all versions and times.
    counts = [await ports.queries.count_messages(tenant, Filter(given=identifier)) for identifier in shared_ids]
    if sum(counts) <= UNDO_LIMIT:
        return

    # Collect the timestamps of the answers that used an undone version, stopping just past the limit.
    times: dict[str, int] = {}
    for identifier in shared_ids:
        versions = reverse(selection.facts[identifier], selection.covers).versions
        count = 0
        async with aclosing(iterate_given(ports, tenant, Filter(given=identifier), versions, period)) as answers:
            async for row, _ in answers:
                times[row["id"]] = row["created"]
                if (count := count + 1) > UNDO_LIMIT:
                    break
        # Narrow the search, since the remaining memories can only move the split point earlier.
        if len(times) > UNDO_LIMIT:
            period = range(period.start, sorted(times.values())[UNDO_LIMIT])

    if len(times) > UNDO_LIMIT:
        split = to_text(period.stop - 1)
        detail = (
            f"more than {UNDO_LIMIT:,} answers were based on this data; undo it in parts: "
            f"first with `answers_until` {split}, and then with `answers_since` {split}"
        )
        raise ServiceError(Reason.TOO_LARGE, detail)
