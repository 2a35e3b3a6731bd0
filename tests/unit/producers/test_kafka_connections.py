"""A failed connection to Kafka is reported with its cause, which kafka-python only logs."""

from __future__ import annotations

import gc
import logging
import socket
import threading
from pathlib import Path

import pytest
from kafka.errors import KafkaConnectionError, KafkaTimeoutError, SaslAuthenticationFailedError

from mnemolog.producers import NotAllowed, Publisher, Unavailable
from mnemolog.producers.kafka_connections import opening

pytestmark = pytest.mark.unit
LOG = logging.getLogger("kafka.net.manager")
TIMEOUT = KafkaTimeoutError("Unable to bootstrap")


def fail_to_connect(*errors: Exception) -> None:
    """Fail as kafka-python does: log the error of each attempt, then raise a timeout."""
    with opening("kafka:9092"):
        for error in errors:
            LOG.warning("Bootstrap connection to %s failed: %s (backoff %.2f secs)", "bootstrap-0", error, 0.1)
        LOG.error("Bootstrap failed: %s", TIMEOUT)
        raise TIMEOUT


def test_a_refused_login_is_reported_despite_later_connection_errors() -> None:
    """After a failed login, the broker just closes further connections."""
    refused = SaslAuthenticationFailedError("invalid credentials")
    for errors in [(refused,), (KafkaConnectionError("away"), refused, KafkaConnectionError("hung up"))]:
        with pytest.raises(NotAllowed, match=r"rejected the login.*invalid credentials"):
            fail_to_connect(*errors)


def test_a_connection_error_is_reported_and_the_log_handler_is_removed() -> None:
    """If the client has logged no cause, its timeout is reported."""
    with pytest.raises(
        Unavailable,
        match=r"cannot connect to Kafka at kafka:9092: .*certificate verify failed.*requires TLS or a login",
    ):
        fail_to_connect(KafkaConnectionError("certificate verify failed"))
    with pytest.raises(Unavailable, match="Unable to bootstrap"):
        fail_to_connect()
    assert not LOG.handlers


def test_failed_connections_leak_no_threads_or_files(caplog: pytest.LogCaptureFixture) -> None:
    """The first attempt is the baseline, because it may load libraries that stay loaded."""
    caplog.set_level(logging.CRITICAL, "kafka")  # Captured log records would keep the clients alive.
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))  # reserves the port, without listening
        server = "{}:{}".format(*closed_port.getsockname())
        resources = []
        for _ in range(3):
            with pytest.raises(Unavailable, match="cannot connect"):
                Publisher(server, tenant="acme", actor="agent/bot", bootstrap_timeout_ms=200)
            gc.collect()
            resources.append((set(threading.enumerate()), len(list(Path("/dev/fd").iterdir()))))
    # Threads and files left by earlier tests may be released during this test.
    (first_threads, first_files), _, (last_threads, last_files) = resources
    assert last_threads <= first_threads
    assert last_files <= first_files
