"""Publish commands to a mnemolog server over HTTP, by the CloudEvents binding, without Kafka.

1. A thread sends the waiting commands: one alone, several as a batch. During a request, the next batch is collected. So
   a busy publisher sends few large requests, and an idle one waits only 5 ms.
2. If no server is there at the start, an error is raised at once. Later, a request without an answer, or with a 5xx, is
   repeated with the same ids until `_PATIENCE_SECONDS` has passed, which changes nothing twice (guarantee 3). Then all
   commands that have waited as long are given up.
3. Each request asks for the outcomes (`Prefer: wait`). If one does not come in time, the caller who waits for it asks
   again.
4. If a batch is refused, its commands are sent one by one, so that only the invalid ones are refused.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Sequence
from concurrent.futures import Future, wait
from typing import Any

from mnemolog.domain import cloud_event
from mnemolog.domain.codec import decode_outcome
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.records import OutcomeRecord
from mnemolog.producers.errors import Away, Invalid, PublishError
from mnemolog.producers.prepared_commands import Entropy, PreparedCommand, bounded, slot_for
from mnemolog.producers.receipt import Placed, Receipt, await_all
from mnemolog.producers.server_connection import Credentials, RequestRefused, ServerConnection

_log = logging.getLogger(__name__)
_LINGER_SECONDS = 0.005
_BYTES = 1 << 20
_MOST_BYTES = 64 << 20
_PATIENCE_SECONDS = 120.0
_FIRST_PAUSE_SECONDS = 0.1
_MAX_PAUSE_SECONDS = 5.0
_LOGGED_PAUSE_SECONDS = 1.0
"""A pause of at least so many seconds is logged, once for each request, because pauses double."""
_WAIT_SECONDS = 10

__all__ = ["Credentials", "OverHttp"]


class _Sent:
    """A command that is being sent. `found` is the server's answer."""

    __slots__ = ("found", "identifier", "queued", "raw", "receipt", "user")

    def __init__(self, identifier: str, raw: bytes, *, user: bool) -> None:
        """`raw` is the event in JSON; `user` says whether it needs an API token."""
        self.identifier = identifier
        self.raw = raw
        self.user = user
        self.queued = time.monotonic()
        self.found: Future[Placed] = Future()
        self.receipt = Receipt(identifier, self)

    def placed(self) -> Placed:
        """Wait for the server's answer."""
        return self.found.result()

    def settled(self, seconds: float) -> bool:
        """Wait for the answer up to `seconds`; return whether it is there."""
        return bool(wait([self.found], seconds).done)

    def answered(self, item: dict[str, Any]) -> None:
        """Store the receipt, and the outcome if it has come.

        The outcome of a repeated command has a place of its own.
        """
        placed = Placed(item["command"], item["topic"], item["partition"], item["offset"], item["slot"])
        if "outcome" in item:
            record = OutcomeRecord(item["command"], canonical_json.dumps(item["outcome"]))
            self.receipt.tell(decode_outcome(record))
        if not self.found.done():
            self.found.set_result(placed)
        elif "outcome" in item:
            repeat: Future[Placed] = Future()
            repeat.set_result(placed)
            self.found = repeat

    def failed(self, error: PublishError) -> None:
        """Store the reason why the command was not accepted."""
        if not self.found.done():
            self.found.set_exception(error)


class OverHttp:
    """Publishes commands over HTTP."""

    def __init__(self, url: str, credentials: Credentials, tenant: str) -> None:
        """Connect. Raises Invalid for an invalid URL, Away if no server answers."""
        self._server = ServerConnection(url, credentials)
        self._server.connect()
        self._tenant = tenant
        self._entropy = Entropy()
        self._changed = threading.Condition()
        self._queue: deque[_Sent] = deque()
        self._bytes = 0
        self._busy = 0
        self._lost: list[Receipt] = []
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="mnemolog-publisher", daemon=True)
        self._thread.start()

    def send(self, wish: PreparedCommand) -> Receipt:
        """Queue a command. Blocks while the queue is full."""
        identifier = wish.key or self._entropy.new_id()
        slot_for(self._tenant, identifier, wish.command)
        raw = bounded(
            wish,
            lambda: cloud_event.encode_event(
                identifier,
                wish.command.TYPE,
                wish.target,
                wish.parts,
                source="mnemolog-publisher",
                tenant=self._tenant,
                trace=wish.trace,
            ),
        )
        sent = _Sent(identifier, raw, user="user" in wish.target)
        with self._changed:
            if self._closing:
                message = "this publisher has been closed"
                raise Away(message)
            while self._bytes > _MOST_BYTES:
                self._changed.wait()
            self._queue.append(sent)
            self._bytes += len(raw)
            self._changed.notify_all()
        return sent.receipt

    def flush(self) -> Sequence[Receipt]:
        """Wait until the queue is empty; return the commands that were given up since the last flush."""
        with self._changed:
            while self._queue or self._busy:
                self._changed.wait()
            lost = self._lost
            self._lost = []
        return lost

    def listen(self, receipts: Sequence[Receipt], deadline: float) -> None:
        """Wait for the answers, and ask again for missing outcomes."""
        await_all(receipts, deadline)
        pause = 0.0
        while late := [one for one in receipts if one.outcome() is None]:
            time.sleep(max(0.0, min(pause, deadline - time.monotonic())))
            if time.monotonic() >= deadline:
                return
            pause = min(2 * pause, _MAX_PAUSE_SECONDS) or _FIRST_PAUSE_SECONDS
            for user in (True, False):
                several = [sent for sent in map(_get_sent_command, late) if sent.user is user]
                for start in range(0, len(several), cloud_event.BATCH_MOST):
                    self._deliver(several[start : start + cloud_event.BATCH_MOST], deadline)

    def close(self) -> None:
        """Send the queued commands, stop the thread and disconnect."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()
        self._thread.join()
        self._server.close()

    # ---- the thread --------------------------------------------------------------------------------------------------

    def _run(self) -> None:
        """Send batches. While the server is unavailable, the time limit starts when a command was queued."""
        away = False
        while several := self._take():
            deadline = (several[0].queued if away else time.monotonic()) + _PATIENCE_SECONDS
            for user in (True, False):
                if chosen := [one for one in several if one.user is user]:
                    self._deliver(chosen, deadline)
            reasons = [one.found.exception() for one in several]
            away = all(isinstance(reason, Away) for reason in reasons)
            with self._changed:
                self._lost += [one.receipt for one, reason in zip(several, reasons, strict=True) if reason is not None]
                if away:
                    self._give_up()
                self._busy = 0
                self._changed.notify_all()

    def _give_up(self) -> None:
        """Give up the commands that have been queued for too long."""
        why = Away(
            f"this command was not sent: none before it was answered for {_PATIENCE_SECONDS:g} s; publish it again"
        )
        while self._queue and self._queue[0].queued + _PATIENCE_SECONDS <= time.monotonic():
            one = self._queue.popleft()
            self._bytes -= len(one.raw)
            one.failed(why)
            self._lost.append(one.receipt)

    def _take(self) -> list[_Sent]:
        """Wait for commands; return a batch of them, empty when closing."""
        with self._changed:
            while not self._queue:
                if self._closing:
                    return []
                self._changed.wait()
            if len(self._queue) == 1 and not self._closing:
                self._changed.wait(_LINGER_SECONDS)
            several: list[_Sent] = []
            size = 0
            while self._queue and len(several) < cloud_event.BATCH_MOST and size < _BYTES:
                if several and size + len(self._queue[0].raw) > _BYTES:
                    break
                several.append(self._queue.popleft())
                size += len(several[-1].raw)
            self._bytes -= size
            self._busy = len(several)
            self._changed.notify_all()
            return several

    def _deliver(self, several: Sequence[_Sent], deadline: float) -> None:
        """Send commands with the same credential until they are answered or refused, or until the deadline.

        Raises nothing: the result is stored in each command.
        """
        try:
            for one, item in zip(several, self._send_with_retry(several, deadline), strict=True):
                one.answered(item)
        except RequestRefused as refusal:
            if len(several) == 1:
                several[0].failed(refusal.reason)
                return
            for one in several:
                self._deliver([one], deadline)
        except Away as error:
            for one in several:
                one.failed(error)
        except Exception as error:  # noqa: BLE001 -- whatever it is, callers wait for these commands
            why = Away(f"this is not answered as a mnemolog server does: {error!r}; look what is at the address")
            for one in several:
                one.failed(why)

    def _send_with_retry(self, several: Sequence[_Sent], deadline: float) -> Sequence[dict[str, Any]]:
        """Send a request, with repetitions if necessary; return its items. Raises RequestRefused, Away."""
        single = len(several) == 1
        body = several[0].raw if single else b"[" + b",".join(one.raw for one in several) + b"]"
        kind = cloud_event.STRUCTURED if single else cloud_event.BATCH
        pause = _FIRST_PAUSE_SECONDS
        while True:
            try:
                found = self._server.post(body, kind, wait=_compute_wait_limit(deadline), user=several[0].user)
            except Away as error:
                if time.monotonic() + pause > deadline:
                    message = (
                        f"{error}; {len(several)} commands, the first of them {several[0].identifier}, may have been"
                        " taken all the same, and publishing them again under the same keys is safe"
                    )
                    raise Away(message) from error
                if _LOGGED_PAUSE_SECONDS <= pause < 2 * _LOGGED_PAUSE_SECONDS:
                    _log.warning("waiting for the server: %s", error)
                time.sleep(pause)
                pause = min(2 * pause, _MAX_PAUSE_SECONDS)
            else:
                return [found] if single else found["items"]


def _compute_wait_limit(deadline: float) -> int:
    """Return how many seconds a request may wait for outcomes."""
    return max(1, min(_WAIT_SECONDS, round(deadline - time.monotonic())))


def _get_sent_command(receipt: Receipt) -> _Sent:
    """Return the sent command of a receipt. Raises Invalid if it is another publisher's."""
    if not isinstance(receipt.answer, _Sent):
        message = f"{receipt} is not of this publisher"
        raise Invalid(message)
    return receipt.answer
