"""Why Kafka could not be reached, from what its client only logs."""

from __future__ import annotations

import gc
import logging
import socket
import threading
from pathlib import Path

import pytest
from kafka.errors import KafkaConnectionError, KafkaTimeoutError, SaslAuthenticationFailedError

from mnemolog.producers import Away, NotAllowed, Publisher
from mnemolog.producers.kafka_connections import opening

pytestmark = pytest.mark.unit
LOG = logging.getLogger("kafka.net.manager")
GIVEN_UP = KafkaTimeoutError("Unable to bootstrap")


def fails(*told: Exception) -> None:
    """Fail as the client does: it logs what it was told at each try, then that its time is over."""
    with opening("kafka:9092"):
        for error in told:
            LOG.warning("Bootstrap connection to %s failed: %s (backoff %.2f secs)", "bootstrap-0", error, 0.1)
        LOG.error("Bootstrap failed: %s", GIVEN_UP)
        raise GIVEN_UP


def test_a_refused_login_is_reported_despite_later_connection_errors() -> None:
    """The broker hangs up on the next tries without a word: that says less."""
    refused = SaslAuthenticationFailedError("invalid credentials")
    for told in [(refused,), (KafkaConnectionError("away"), refused, KafkaConnectionError("hung up"))]:
        with pytest.raises(NotAllowed, match=r"refuses this login.*invalid credentials"):
            fails(*told)


def test_a_connection_error_is_reported_and_the_log_handler_is_removed() -> None:
    """With what to look at; without any reason, the client's own error."""
    with pytest.raises(Away, match=r"does not answer: .*certificate verify failed.*requires TLS or a login"):
        fails(KafkaConnectionError("certificate verify failed"))
    with pytest.raises(Away, match="Unable to bootstrap"):
        fails()
    assert not LOG.handlers


def test_failed_connections_leak_no_threads_or_files(caplog: pytest.LogCaptureFixture) -> None:
    """Each try gives back its thread and its open files."""
    caplog.set_level(logging.CRITICAL, "kafka")  # what is logged keeps them
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))  # no other takes the port, and it does not listen
        server = "{}:{}".format(*nobody.getsockname())
        left = []
        for _ in range(3):
            with pytest.raises(Away, match="does not answer"):
                Publisher(server, tenant="acme", actor="agent/bot", bootstrap_timeout_ms=200)
            gc.collect()
            left.append((set(threading.enumerate()), len(list(Path("/dev/fd").iterdir()))))
    # Threads and files of earlier tests may end meanwhile.
    (first_threads, first_files), _, (last_threads, last_files) = left
    assert last_threads <= first_threads
    assert last_files <= first_files
