"""A process that is slow to exit logs what it is waiting for."""

from __future__ import annotations

import logging
import threading

import pytest

from mnemolog.process.threads import join_thread
from tests.support.waiting import until

pytestmark = pytest.mark.unit


def test_only_a_thread_that_is_slow_to_stop_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    tide = threading.Event()
    quick, slow = threading.Thread(), threading.Thread(target=tide.wait)
    quick.start()
    slow.start()
    with caplog.at_level(logging.INFO):
        join_thread(quick, "nothing")
        waiting = threading.Thread(target=join_thread, args=(slow, "the tide"))
        waiting.start()
        until(lambda: "waiting for the tide" in caplog.text)
        tide.set()
        waiting.join()
    assert "nothing" not in caplog.text
    assert not slow.is_alive()
