"""Advance the clock for all data folders opened in this process."""

from mnemolog.domain.values.times import DAY
from mnemolog.process.clock import SteadyClock


def set_clock(monkeypatch, read_time):
    monkeypatch.setattr(SteadyClock, "now", lambda _: read_time())


def pass_days(monkeypatch, days):
    read_clock = SteadyClock.now
    monkeypatch.setattr(SteadyClock, "now", lambda clock: read_clock(clock) + round(days * DAY))
