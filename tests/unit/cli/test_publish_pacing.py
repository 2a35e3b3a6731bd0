"""`mnemolog publish` keeps a simulated sequencer busy without building up a queue in front of other writers."""

import json
from functools import partial
from types import SimpleNamespace

import pytest

from mnemolog.cli import paced_publishing, publish
from mnemolog.cli.paced_publishing import SentLine, await_outcomes
from mnemolog.process.progress_bar import ProgressBar
from mnemolog.producers import Publisher

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(("size", "seconds_per_line"), [(200, 0.002), (5_000, 0.01), (125_000, 0.1), (2_000_000, 1)])
def test_the_queue_stays_short_for_any_size_of_line(monkeypatch, size, seconds_per_line):
    clock = SimpleNamespace(now=0.0, busy_until=0.0, longest_queue=0.0)
    monkeypatch.setattr(paced_publishing, "time", SimpleNamespace(monotonic=lambda: clock.now))
    count = round(30 / seconds_per_line)

    def send_lines():
        for number in range(count):
            clock.now += seconds_per_line / 10
            clock.busy_until = max(clock.busy_until, clock.now) + seconds_per_line
            clock.longest_queue = max(clock.longest_queue, clock.busy_until - clock.now)
            yield SentLine(number, number + 1, receipt=clock.busy_until, size=size)

    def wait(decided_at, _timeout):
        clock.now = max(clock.now, *decided_at)
        return decided_at

    chunks = await_outcomes(SimpleNamespace(outcomes=wait), send_lines(), 120)
    assert [line.number for chunk in chunks for line, _ in chunk] == list(range(count))
    assert clock.longest_queue < 2
    assert clock.now < 30 * 1.15


@pytest.mark.parametrize("slow_part", ["outcomes", "input"])
def test_the_progress_line_says_when_even_a_short_file_is_slowed_down(run, tmp_path, monkeypatch, slow_part):
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(paced_publishing, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(publish, "ProgressBar", partial(ProgressBar, at_once=True))
    owner, name = (Publisher, "outcomes") if slow_part == "outcomes" else (publish, "_publish_line")
    original = getattr(owner, name)

    def take_two_seconds(*arguments):
        clock.now += 2
        return original(*arguments)

    monkeypatch.setattr(owner, name, take_two_seconds)
    line = json.dumps({"type": "memories.add.v1", "data": {"user": "ann", "text": "Likes tea."}})
    (tmp_path / "in.jsonl").write_text(f"{line}\n" * 60)

    said = run("publish", str(tmp_path / "in.jsonl"), "--tenant", "acme")
    assert said.code == 0
    assert ("published: 60 of 60 (slowed down for other writers)" in said.err) == (slow_part == "outcomes")
