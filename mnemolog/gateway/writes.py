"""The headers that tie reads to earlier writes.

Every response to a write, even a refusal, has the header `Mnemolog-Command`, and `Mnemolog-Position` once it is known.
A read that sends such a position waits until the views have reached it.
"""

from __future__ import annotations

import asyncio
import re

from mnemolog.domain.values.ids import SLOTS
from mnemolog.domain.values.records import Position
from mnemolog.gateway.call import Call, Gateway
from mnemolog.gateway.responses import Problem
from mnemolog.service.context import Context
from mnemolog.service.errors import Failure, invalid

COMMAND = "mnemolog-command"
POSITION = "mnemolog-position"
IDEMPOTENCY = "idempotency-key"
_TOKEN = re.compile(r"([0-9]{1,4})/([0-9]{1,18}):([0-9]{1,18})")
_MAX_TOKENS = 16
_FIRST_POLL_SECONDS = 0.005
_POLL_SECONDS = 0.1


def write_headers(ctx: Context) -> dict[str, str]:
    """Return the headers that name a call's first command, and the positions of up to `_MAX_TOKENS` slots."""
    headers = {} if ctx.command_id is None else {COMMAND: ctx.command_id}
    if ctx.positions:
        headers[POSITION] = ",".join(f"{slot}/{at}" for slot, at in list(ctx.positions.items())[:_MAX_TOKENS])
    return headers


async def honour_positions(call: Call) -> None:
    """Wait until the views have reached the positions in the request. Raises Problem if that takes too long."""
    given = ",".join(call.request.headers.getlist(POSITION))
    if not given.strip():
        return
    tokens = [token.strip() for token in given.split(",")]
    found = [_TOKEN.fullmatch(token) for token in tokens]
    wanted = [(int(f[1]), Position(int(f[2]), int(f[3]))) for f in found if f]
    if len(wanted) < len(found) or len(wanted) > _MAX_TOKENS or any(slot >= SLOTS for slot, _ in wanted):
        message = f"must be what an earlier answer gave, slot/epoch:offset, at most {_MAX_TOKENS} of them"
        raise invalid(message, "header", "Mnemolog-Position")
    wait = call.gateway.settings.position_wait
    deadline = asyncio.get_running_loop().time() + wait
    for slot, position in wanted:
        await _reach(call.gateway, slot, position, deadline, wait)


async def _reach(gateway: Gateway, slot: int, position: Position, deadline: float, wait: float) -> None:
    pause = _FIRST_POLL_SECONDS
    while not await gateway.services.health.has_reached(position, slot):
        left = deadline - asyncio.get_running_loop().time()
        if left <= 0:
            detail = f"the views have not come to this position within {wait:g} s; read again later, or without it"
            raise Problem(Failure.AWAY, detail)
        await asyncio.sleep(min(pause, left))
        pause = min(2 * pause, _POLL_SECONDS)
