"""Make an erasure plan or an undo wait until the views show everything that was published before it began.

There are two stages. First the routers must forward everything that was in the inbox when planning began. Then the
views must catch up with everything that was in the command log at the end of the first stage.

Each call only waits briefly, and then fails with the current stage's target offsets as a `cutoff`. The retry sends that
cutoff back. If every retry took new offsets, workers with a constant lag would never reach them.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import cycle
from typing import Annotated

from pydantic import Field

from mnemolog.domain.text.plurals import format_count
from mnemolog.service.context import Context
from mnemolog.service.erasure.backlog import UNKNOWN_ENDS, Inbox
from mnemolog.service.errors import Failure, Lag, ServiceError
from mnemolog.service.ports import Ports

Cutoff = Annotated[
    Annotated[str, Field(max_length=100_000, pattern=r"^(inbox|views)(-[0-9]{1,19})+$")] | None,
    Field(description="when retrying after a 503, that error's `cutoff`, so that newer writes are not waited for"),
]
_WORKERS = {"inbox": "routers", "views": "sequencers and projectors"}
_INBOX_UNREACHABLE = (
    "cannot plan yet, because the inbox topic is not visible and published events may be waiting in it; "
    "check that it exists, and check the gateway's ACLs"
)


async def wait_for_published(ports: Ports, ctx: Context, cutoff: str | None) -> None:
    """Wait briefly for the inbox and the views to catch up. Raises a retryable ServiceError if they have not."""
    stage, *numbers = (cutoff or "inbox").split("-")
    ends = [int(number) for number in numbers]
    cutoffs = ports.people.cutoffs
    if stage == "inbox" and ports.inbox is not None:
        await _wait_for_routers(ports.inbox, ends)

    # Cap the cutoff at the end of the log. A cutoff that was issued before a restore can lie beyond that end, and the
    # views would never reach it.
    latest = await cutoffs.take(ports.command_ends)
    ends = list(map(min, latest, cycle(ends))) if stage == "views" else latest
    if not await cutoffs.catch_up(ctx, ends) and (waiting := await cutoffs.count_waiting(ends)):
        raise _explain_lag(waiting, ends, "views")


async def _wait_for_routers(inbox: Inbox, ends: Sequence[int]) -> None:
    ends = ends or await inbox.read_backlog()
    if ends == UNKNOWN_ENDS:
        raise ServiceError(Failure.AWAY, _INBOX_UNREACHABLE, retry_after=1)
    if ends and (waiting := await inbox.count_waiting(ends)):
        raise _explain_lag(waiting, ends, "inbox")


def _explain_lag(waiting: int, ends: Sequence[int], stage: str) -> ServiceError:
    detail = (
        f"nothing was planned or changed, because the {_WORKERS[stage]} are behind: the plan is waiting for about "
        f"{format_count(waiting, 'record')} to {'leave the inbox' if stage == 'inbox' else 'reach the views'}. "
        "Check that those workers are running, and retry (over HTTP, with this error's `cutoff`)"
    )
    lag = Lag(stage=stage, waiting=waiting, cutoff="-".join([stage, *map(str, ends)]))
    return ServiceError(Failure.AWAY, detail, retry_after=1, lag=lag)
