"""Logs can be JSON lines, include ids, and never contain a caller's text."""

from __future__ import annotations

import json
import logging
import subprocess
import sys
from typing import Any

import pytest
from aiokafka import errors
from aiokafka.consumer import group_coordinator

from mnemolog.domain.values.errors import Unavailable
from mnemolog.monitoring import logs
from mnemolog.monitoring.logs import JsonFormatter, Text, bind_trace_id, configure

pytestmark = pytest.mark.unit
SECRET = "a caller's own words"


def logged(formatter: logging.Formatter, error: BaseException | None = None, **extra: Any) -> str:
    """Return a formatted log line, with a raised error if one is given."""
    raised = None
    try:
        if error is not None:
            raise error  # noqa: TRY301 -- so that it has a traceback
    except BaseException:  # noqa: BLE001 -- any error is logged
        raised = sys.exc_info()
    record = logging.LogRecord("mnemolog.x", logging.WARNING, __file__, 1, "partition %d waits", (3,), raised)
    record.__dict__.update(extra)
    return formatter.format(record)


_KAFKA_IS_AWAY = """
import logging, sys
from kafka.errors import KafkaTimeoutError
from mnemolog.monitoring.logs import configure
from mnemolog.producers.kafka_connections import opening

configure(sys.argv[1], "text")
with opening("kafka:9092"):
    logging.getLogger("kafka.net.manager").warning("Bootstrap failed: %s", ConnectionError("the reason"))
    raise KafkaTimeoutError
"""


@pytest.mark.parametrize(("level", "lines"), [("info", 0), ("debug", 1)])
def test_kafkas_connection_retries_are_logged_only_at_debug_level(level: str, lines: int) -> None:
    """The client logs ten retries a second while Kafka is down. The final error still includes the reason."""
    done = subprocess.run([sys.executable, "-c", _KAFKA_IS_AWAY, level], capture_output=True, text=True, check=False)
    assert done.stderr.count("WARNING kafka.net.manager") == lines
    assert "Unavailable: cannot connect to Kafka at kafka:9092: the reason" in done.stderr


@pytest.mark.parametrize(("terminal", "lines"), [(False, 3), (True, 1)])
def test_printed_startup_messages_are_not_logged_again_on_a_terminal(
    terminal: bool, lines: int, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Startup messages are printed on a terminal, but a collected log must include them."""
    monkeypatch.setattr(sys.stderr, "isatty", lambda: terminal)
    monkeypatch.setattr(logging.getLogger(), "handlers", [])
    configure("info", "text")
    logging.getLogger("uvicorn.error").info("Started server process")
    logging.getLogger("mnemolog.x").info("search is ready", extra={"printed": True})
    logging.getLogger("mnemolog.x").info("the model is exported")
    assert len(capsys.readouterr().err.splitlines()) == lines


def test_a_repeated_warning_does_not_fill_the_disk(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """While Kafka is down, its client logs the same error hundreds of times a second. Requests are always logged."""
    now = 100.0
    monkeypatch.setattr(logs.time, "monotonic", lambda: now)
    monkeypatch.setattr(logging.getLogger(), "handlers", [])
    configure("info", "text")

    def away() -> list[str]:
        for _ in range(100):
            for node in (1, 2):
                logging.getLogger("aiokafka").error("Unable connect to node with id %s: %s", node, OSError(111, "away"))
        return capsys.readouterr().err.splitlines()

    assert len(away()) == 2
    assert not away()
    now += 10
    assert len(away()) == 2
    for _ in range(3):
        logging.getLogger("mnemolog.requests").warning("GET /memories answered 503 in 1.0 ms")
    assert len(capsys.readouterr().err.splitlines()) == 3


def test_waiting_for_a_group_coordinator_is_not_logged_as_an_error(capsys, monkeypatch):
    monkeypatch.setattr(logging.getLogger(), "handlers", [])
    configure("info", "json")

    for error in (errors.GroupCoordinatorNotAvailableError(), errors.UnknownError()):
        group_coordinator.log.error("Group Coordinator Request failed: %s", error)

    assert [json.loads(line)["level"] for line in capsys.readouterr().err.splitlines()] == ["warning", "error"]


def test_a_log_line_is_one_json_object_with_its_ids() -> None:
    with bind_trace_id(trace="0af7651916cd43dd8448eb211c80319c"):
        line = json.loads(logged(JsonFormatter(), ids={"command": "c-1", "ms": 1.5}))
    assert line.pop("time").endswith("+00:00")
    assert line == {
        "level": "warning",
        "logger": "mnemolog.x",
        "message": "partition 3 waits",
        "trace_id": "0af7651916cd43dd8448eb211c80319c",
        "command": "c-1",
        "ms": 1.5,
    }
    assert "trace_id" not in json.loads(logged(JsonFormatter()))


@pytest.mark.parametrize("formatter", [JsonFormatter(), Text("%(message)s")], ids=["json", "text"])
@pytest.mark.parametrize(
    "error",
    [ValueError(SECRET), KeyError(SECRET), UnicodeEncodeError("utf-8", SECRET, 0, 1, SECRET)],
    ids=lambda error: type(error).__name__,
)
def test_an_exceptions_message_is_left_out_of_the_log(formatter: logging.Formatter, error: Exception) -> None:
    text = logged(formatter, error)
    assert SECRET not in text
    assert type(error).__name__ in text
    assert "test_logs.py" in text
    if isinstance(formatter, JsonFormatter):
        assert "\n" not in text


@pytest.mark.parametrize("formatter", [JsonFormatter(), Text("%(message)s")], ids=["json", "text"])
def test_mnemolog_and_system_errors_are_logged_with_their_message(formatter: logging.Formatter) -> None:
    """The messages of these error types never contain user data."""
    assert "Redis is away" in logged(formatter, Unavailable("Redis is away"))
    assert "No space left" in logged(formatter, OSError(28, "No space left"))
