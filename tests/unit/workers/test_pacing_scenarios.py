"""Routers, `mnemolog publish`, an unpaced sender and live writes compete for simulated workers (ADR 0081)."""

import pytest

from tests.support.simulated_pacing import FAST, SLOW, VERY_SLOW, Scenario, simulate

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("scenario", "longest_wait"),
    [
        (Scenario(1, FAST, 30_000), 2),
        (Scenario(16, FAST, 500), 2),
        (Scenario(8, FAST, 125_000), 2),
        (Scenario(32, FAST, 125_000), 4),
        (Scenario(1, FAST, 125_000, live_per_second=100), 3),
        (Scenario(4, SLOW, 30_000), 3),
        (Scenario(1, VERY_SLOW, 30_000), 4),
        (Scenario(4, VERY_SLOW, 500), 4),
        (Scenario(4, FAST, 30_000, routers=2), 2),
        (Scenario(4, FAST, 30_000, routers=8), 4),
        (Scenario(4, FAST, 30_000, routers=16), 4),
        (Scenario(1, FAST, 30_000, routers=2, publish=True), 2),
        (Scenario(16, FAST, 500, routers=2, publish=True), 2),
        (Scenario(4, SLOW, 30_000, routers=2, publish=True), 4),
        *((Scenario(1, VERY_SLOW, 500, routers=2, publish=True, seed=seed), 6) for seed in range(1, 9)),
        (Scenario(4, FAST, 500, routers=0, publish=True), 2),
        (Scenario(4, SLOW, 30_000, routers=0, publish=True), 2),
        (Scenario(4, VERY_SLOW, 500, routers=0, publish=True), 2),
    ],
    ids=str,
)
def test_backfills_keep_the_workers_busy_and_delay_live_writes_only_briefly(scenario, longest_wait):
    result = simulate(scenario)
    assert result.throughput > 0.85
    assert result.slowest_write < longest_wait


@pytest.mark.parametrize(
    ("scenario", "throughput", "longest_wait"),
    [
        (Scenario(4, FAST, 30_000, lag=1.5), 0.5, 3.5),
        (Scenario(4, FAST, 30_000, lag=3), 0.3, 5),
        (Scenario(4, FAST, 30_000, lag=3, unpaced_size=30_000), 0.4, 5),
        (Scenario(16, FAST, 500, lag=3), 0.3, 5),
        (Scenario(1, FAST, 500, lag=3), 0.05, 5),
        (Scenario(4, FAST, 30_000, lag=3, busy_partitions=4), 0.08, 5),
        (Scenario(4, SLOW, 30_000, lag=3), 0.4, 9),
        (Scenario(4, FAST, 30_000, lag=3, unpaced_until=25), 0.6, 2),
        (Scenario(4, FAST, 30_000, routers=2, publish=True, lag=3), 0.3, 5),
    ],
    ids=str,
)
def test_routers_do_not_crawl_behind_another_senders_backlog(scenario, throughput, longest_wait):
    result = simulate(scenario)
    assert result.throughput > throughput
    assert result.slowest_write < longest_wait


def test_a_partition_is_not_flooded_while_its_live_writes_can_still_succeed():
    assert simulate(Scenario(4, FAST, 30_000, lag=7)).slowest_write < 10


def test_a_partition_whose_live_writes_time_out_anyway_does_not_block_the_inbox():
    assert simulate(Scenario(4, FAST, 30_000, lag=15)).throughput > 0.4


@pytest.mark.parametrize(
    ("partitions", "size", "lag"), [(4, 100, 1.5), (4, 100, 3), (4, 100, 6), (4, 30_000, 3), (1, 300_000, 3)]
)
def test_publish_yields_to_another_senders_backlog_and_says_so(partitions, size, lag):
    result = simulate(Scenario(partitions, FAST, size, routers=0, publish=True, lag=lag))
    assert result.slowest_write < lag + 2
    assert result.slowed_down > 0.5


def test_publish_adds_little_to_a_backlog_that_only_some_of_its_lines_meet():
    assert simulate(Scenario(16, FAST, 30_000, routers=0, publish=True, lag=3)).slowest_write < 4.5


def test_publish_speeds_up_again_when_the_other_sender_stops():
    result = simulate(Scenario(4, SLOW, 100, routers=0, publish=True, lag=3, unpaced_until=25))
    assert result.throughput > 0.5
    assert result.slowest_write < 2
    assert 0 < result.slowed_down < 0.5


@pytest.mark.parametrize(("rate", "size"), [(FAST, 500), (FAST, 1_000_000), (SLOW, 30_000), (VERY_SLOW, 500)])
def test_publish_does_not_blame_other_writers_when_it_is_alone(rate, size):
    assert simulate(Scenario(4, rate, size, routers=0, publish=True)).slowed_down == 0
