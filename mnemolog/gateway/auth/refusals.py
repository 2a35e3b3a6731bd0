"""Log failed authentications with their client address, which may reveal an attack or a misconfigured client.

1. The first failure is logged immediately. Failures in the next minute are summarized in one line, so the log cannot be
   flooded.
2. A line contains addresses, never credentials. Beyond `_MAX_COUNTERS` addresses, the rest are counted together.
3. Known reasons are logged, because the response does not reveal them.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter

from starlette.requests import Request

from mnemolog.domain.text.plurals import format_count

_log = logging.getLogger("mnemolog.gateway")
_PAUSE_SECONDS = 60.0
_MAX_COUNTERS = 1_000
_MAX_LOGGED_ADDRESSES = 10
_MAX_LOGGED_REASONS = 3
_OTHERS = "others"


class RefusalLog:
    """A rate-limited log of this process's failed authentications."""

    def __init__(self, pause: float = _PAUSE_SECONDS) -> None:
        """`pause` is the interval in seconds that one line summarises."""
        self._pause = pause
        self._counts: Counter[str] = Counter()
        self._reasons: dict[str, None] = {}
        self._summary_timer: asyncio.TimerHandle | None = None

    def record_refusal(self, request: Request, reason: str = "") -> None:
        """Log a failed authentication, or count it for the next summary. `reason` appears only in the log."""
        address = request.client.host if request.client else "an unknown address"
        if self._summary_timer is None:
            _log.warning("a credential from %s was refused%s", address, f": {reason}" if reason else "")
            self._summary_timer = asyncio.get_running_loop().call_later(self._pause, self._log_summary)
            return
        self._counts[address if address in self._counts or len(self._counts) < _MAX_COUNTERS else _OTHERS] += 1
        if reason and len(self._reasons) < _MAX_LOGGED_REASONS:
            self._reasons[reason] = None

    def _log_summary(self) -> None:
        self._summary_timer = None
        if not self._counts:
            return
        top_addresses = ", ".join(
            f"{count} from {address}" for address, count in self._counts.most_common(_MAX_LOGGED_ADDRESSES)
        )
        remainder = (
            f", and more from {format_count(len(self._counts) - _MAX_LOGGED_ADDRESSES, 'other address')}"
            if len(self._counts) > _MAX_LOGGED_ADDRESSES
            else ""
        )
        reasons = "".join(f"; {reason}" for reason in self._reasons)
        _log.warning(
            "%d more credentials were refused within %g s: %s%s%s",
            self._counts.total(),
            self._pause,
            top_addresses,
            remainder,
            reasons,
        )
        self._counts.clear()
        self._reasons.clear()
