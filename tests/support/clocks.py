"""Advance the clock for all data folders opened in this process."""

from types import SimpleNamespace

from mnemolog.domain.values.times import DAY
from mnemolog.process import clock


def pass_days(monkeypatch, days):
    read_clock = clock._clock.now
    monkeypatch.setattr(clock, "_clock", SimpleNamespace(now=lambda: read_clock() + round(days * DAY)))
