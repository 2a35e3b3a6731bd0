"""A publisher waits for a slow broker, but not for an unreachable one."""

import pytest

from mnemolog.producers.backpressure import Backpressure, BrokerState

pytestmark = pytest.mark.unit
CONNECTED, DISCONNECTED = (
    BrokerState(is_connected=True, throttle_seconds=0),
    BrokerState(is_connected=False, throttle_seconds=0),
)
LONG_QUEUE = (100, 1 << 20)


def test_backpressure_applies_only_while_the_broker_responds():
    backpressure = Backpressure(120)
    backpressure.record_progress(0)
    assert backpressure.must_wait(*LONG_QUEUE, CONNECTED, now=1)
    assert not backpressure.must_wait(1, 100, CONNECTED, now=1)
    assert not backpressure.must_wait(*LONG_QUEUE, DISCONNECTED, now=1)
    assert not backpressure.must_wait(*LONG_QUEUE, CONNECTED, now=10)


def test_a_long_throttle_delays_the_first_command_and_survives_a_reconnection():
    backpressure = Backpressure(120)
    assert backpressure.must_wait(0, 0, CONNECTED._replace(throttle_seconds=60), now=0)
    assert backpressure.must_wait(*LONG_QUEUE, DISCONNECTED, now=30)
    assert not backpressure.must_wait(*LONG_QUEUE, DISCONNECTED, now=70)
