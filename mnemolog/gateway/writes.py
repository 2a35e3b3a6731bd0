"""The headers that provide read-your-writes consistency.

Every response to a write, even an error, has the header `Mnemolog-Command`, and `Mnemolog-Position` once the position
is known. A read that sends such a position waits until the views have reached it.

In a position such as `812/0:17`, 812 is the *slot*, the shard of the log that has the data, and `0:17` is the epoch and
the offset of the write's command.
"""

from __future__ import annotations

import asyncio
import re

from mnemolog.api import MAX_POSITIONS, POSITION_HEADER
from mnemolog.domain.values.ids import SLOTS
from mnemolog.domain.values.records import Position
from mnemolog.gateway.call import Call, Gateway
from mnemolog.gateway.responses import Problem
from mnemolog.service.context import Context
from mnemolog.service.errors import Failure, invalid

COMMAND = "mnemolog-command"
IDEMPOTENCY = "idempotency-key"
_TOKEN = re.compile(r"([0-9]{1,4})/([0-9]{1,18}):([0-9]{1,18})")
_FIRST_POLL_SECONDS = 0.005
_POLL_SECONDS = 0.1


def write_headers(ctx: Context) -> dict[str, str]:
    """Return the response headers for a write, with its first command's id and up to `MAX_POSITIONS` positions."""
    headers = {} if ctx.command_id is None else {COMMAND: ctx.command_id}
    if ctx.positions:
        headers[POSITION_HEADER] = ",".join(
            f"{slot}/{position}" for slot, position in list(ctx.positions.items())[:MAX_POSITIONS]
        )
    return headers


async def honour_positions(call: Call) -> None:
    """Wait until the views reach the positions in the request. Raises ServiceError on a bad header or a timeout."""
    header = ",".join(call.request.headers.getlist(POSITION_HEADER))
    if not header.strip():
        return

    tokens = header.split(",")
    positions = [parsed for token in tokens if (parsed := _parse_position(token.strip()))]
    if len(positions) < len(tokens) or len(positions) > MAX_POSITIONS:
        message = (
            f"must be a position from an earlier response (slot/epoch:offset); at most {MAX_POSITIONS} are allowed"
        )
        raise invalid(message, "header", "Mnemolog-Position")

    wait = call.gateway.settings.position_wait
    # All positions share one deadline, so sending more of them does not extend the wait.
    deadline = asyncio.get_running_loop().time() + wait
    for slot, position in positions:
        await _wait_for_position(call.gateway, slot, position, deadline, wait)


def _parse_position(token: str) -> tuple[int, Position] | None:
    """Return the slot and the position in a token such as `812/0:17`, or None if it is invalid."""
    match = _TOKEN.fullmatch(token)
    if match is None:
        return None
    slot, epoch, offset = map(int, match.groups())
    return (slot, Position(epoch, offset)) if slot < SLOTS else None


async def _wait_for_position(gateway: Gateway, slot: int, position: Position, deadline: float, wait: float) -> None:
    backoff = _FIRST_POLL_SECONDS
    while not await gateway.services.health.has_reached(position, slot):
        remaining_seconds = deadline - asyncio.get_running_loop().time()
        if remaining_seconds <= 0:
            detail = f"the write at the given position is not visible after {wait:g} s; retry later"
            raise Problem(Failure.AWAY, detail)
        await asyncio.sleep(min(backoff, remaining_seconds))
        backoff = min(2 * backoff, _POLL_SECONDS)
