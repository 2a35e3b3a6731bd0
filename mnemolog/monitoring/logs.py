"""Configure logging to stderr, as either readable text or one JSON object per line.

1. Logs contain ids, never content. Errors are logged with their type and traceback. The message is only included for
   mnemolog and system errors, which never contain a caller's text.
2. Lines logged during a request include its trace id.
3. Repeated warnings are logged at most once every ten seconds, so that an outage cannot fill the disk. Request logs
   and tracebacks are exempt.
"""

from __future__ import annotations

import json
import logging
import sys
import threading
import time
import traceback
from asyncio import CancelledError
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime
from types import TracebackType

from mnemolog.domain.values.errors import MnemologError

FORMATS = ("text", "json")
_LINE_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"
_REPEAT_SECONDS = 10.0
_REQUEST_LOGGERS = ("mnemolog.requests", "mnemolog.gateway")
_COORDINATOR_LOGGER = "aiokafka.consumer.group_coordinator"
_trace: ContextVar[str] = ContextVar("trace", default="")
_ExcInfo = tuple[type[BaseException], BaseException, TracebackType | None] | tuple[None, None, None]


def configure(level: str, form: str) -> None:
    """Start logging to stderr."""
    logging.basicConfig(level=level.upper(), format=_LINE_FORMAT, stream=sys.stderr)
    logging.getLogger("httpx2").setLevel(logging.WARNING)  # Its INFO logs contain URLs, which may identify users.
    for library in ("aiokafka", "faust"):
        logging.getLogger(library).setLevel(logging.NOTSET if level in {"debug", "error"} else logging.WARNING)
    logging.getLogger(_COORDINATOR_LOGGER).addFilter(_demote_missing_coordinator)

    formatter = JsonFormatter() if form == "json" else Text(_LINE_FORMAT)
    for handler in logging.getLogger().handlers:
        handler.setFormatter(formatter)
        if level != "debug":
            handler.addFilter(_is_worth_logging)
            handler.addFilter(_RepeatFilter())
            if form == "text" and sys.stderr.isatty():
                handler.addFilter(_is_not_printed)


def _demote_missing_coordinator(record: logging.LogRecord) -> bool:
    """Downgrade missing-coordinator errors to warnings. A new cluster elects one on demand, and aiokafka retries."""
    if not any(type(argument).__name__ == "GroupCoordinatorNotAvailableError" for argument in record.args or ()):
        return True

    record.levelno, record.levelname = logging.WARNING, "WARNING"
    record.msg, record.args = "waiting for Kafka to elect a group coordinator, which is normal on a new cluster", ()
    return logging.getLogger(record.name).isEnabledFor(record.levelno)


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Filter out libraries' messages that repeat what is reported elsewhere."""
    # At shutdown, uvicorn logs how many requests it cancels, and then a traceback for each of them.
    if record.name == "uvicorn.error" and record.exc_info and isinstance(record.exc_info[1], CancelledError):
        return False
    # kafka-python logs each retry. We can't change its log level, because the publisher's error quotes these messages.
    return not record.name.startswith("kafka.") or record.levelno >= logging.CRITICAL


class _RepeatFilter(logging.Filter):
    """Logs each warning at most once every ten seconds. aiokafka logs hundreds a second while Kafka is down.

    Lines about requests and lines with a traceback are always written.
    """

    def __init__(self) -> None:
        super().__init__()
        self._written: dict[str, float] = {}
        self._lock = threading.Lock()

    def filter(self, record: logging.LogRecord) -> bool:
        if record.levelno < logging.WARNING or record.exc_info or record.name.startswith(_REQUEST_LOGGERS):
            return True
        line = f"{record.name} {record.msg} {record.args}"
        now = time.monotonic()
        with self._lock:
            # Entries are in insertion order, so expired ones are at the front.
            while self._written and now - next(iter(self._written.values())) >= _REPEAT_SECONDS:
                del self._written[next(iter(self._written))]
            if line in self._written:
                return False
            self._written[line] = now
        return True


def _is_not_printed(record: logging.LogRecord) -> bool:
    """Filter out messages that are already printed on the same terminal, such as the server's start.

    Callers mark these by passing `printed` in the record's `extra`.
    """
    return record.levelno > logging.INFO or not (record.name.startswith("uvicorn.") or hasattr(record, "printed"))


@contextmanager
def bind_trace_id(*, trace: str) -> Iterator[None]:
    """Add the trace's id to lines that are logged within the `with` block."""
    outer_trace = _trace.get()
    _trace.set(trace)
    try:
        yield
    finally:
        _trace.set(outer_trace)


class Text(logging.Formatter):
    """A human-readable formatter. An error's message is shown only if it cannot contain a caller's text."""

    def formatException(self, ei: _ExcInfo) -> str:  # noqa: N802 -- logging's name
        """Return the traceback and type of an error."""
        kind, places, text = _format_error(ei[1])
        return "\n".join([*places, f"{kind}: {text}" if text else kind])


class JsonFormatter(logging.Formatter):
    """One JSON object per line: time, level, logger, message, and ids."""

    def format(self, record: logging.LogRecord) -> str:
        """Format a record as a single line of JSON."""
        line: dict[str, object] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if trace := _trace.get():
            line["trace_id"] = trace
        # Callers add fields with `extra={"ids": {...}}`.
        line |= getattr(record, "ids", {})
        if record.exc_info and record.exc_info[1] is not None:
            kind, places, text = _format_error(record.exc_info[1])
            line["error"] = {"type": kind, "places": places} | ({"text": text} if text else {})
        return json.dumps(line, ensure_ascii=False, default=str)


def _format_error(error: BaseException | None) -> tuple[str, list[str], str]:
    """Return an error's type, traceback and message. The message is omitted if it could contain user text."""
    if error is None:
        return "", [], ""
    places = [f"{frame.filename}:{frame.lineno} in {frame.name}" for frame in traceback.extract_tb(error.__traceback__)]
    text = str(error) if isinstance(error, MnemologError | OSError) and not isinstance(error, UnicodeError) else ""
    return type(error).__qualname__, places, text
