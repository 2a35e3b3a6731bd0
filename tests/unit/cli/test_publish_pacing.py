"""`mnemolog publish` keeps a simulated sequencer busy without building up a queue in front of other writers."""

from types import SimpleNamespace

import pytest

from mnemolog.cli import paced_publishing
from mnemolog.cli.paced_publishing import SentLine, await_outcomes

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(("size", "seconds_per_line"), [(200, 0.002), (5_000, 0.01), (125_000, 0.1), (2_000_000, 1)])
def test_the_queue_stays_short_for_any_size_of_line(monkeypatch, size, seconds_per_line):
    clock = SimpleNamespace(now=0.0, busy_until=0.0, longest_queue=0.0)
    monkeypatch.setattr(paced_publishing, "time", SimpleNamespace(monotonic=lambda: clock.now))
    count = round(30 / seconds_per_line)

    def publish():
        for number in range(count):
            clock.now += seconds_per_line / 10
            clock.busy_until = max(clock.busy_until, clock.now) + seconds_per_line
            clock.longest_queue = max(clock.longest_queue, clock.busy_until - clock.now)
            yield SentLine(number, number + 1, receipt=clock.busy_until, size=size)

    def wait(decided_at, _timeout):
        clock.now = max(clock.now, *decided_at)
        return decided_at

    chunks = await_outcomes(SimpleNamespace(outcomes=wait), publish(), 120)
    assert [line.number for chunk in chunks for line, _ in chunk] == list(range(count))
    assert clock.longest_queue < 2
    assert clock.now < 30 * 1.15
