"""A gateway closes a request's connections to Kafka, whenever the client leaves."""

import pytest

from mnemolog import Memory
from tests.support.system.gateways import Workers
from tests.support.system.sockets import list_connections, needs_proc
from tests.support.system.stack import Stack
from tests.support.waiting import until

pytestmark = [pytest.mark.system, needs_proc]
LIVE = {"accept": "text/event-stream"}


def test_fifty_clients_that_leave_the_live_feed_leave_no_connections_behind(kafka, redis, tmp_path):
    cluster = kafka.topics(4)
    with Stack(cluster, redis.url, tmp_path, tenant_rate=0) as stack, Workers(cluster, redis.url):
        gateway = stack.start("serve", "--no-auth").wait_ready()
        with Memory(str(gateway.http.base_url)) as memory:
            memory.add_many([{"text": "Likes tea.", "user": f"user-{number}"} for number in range(24)])
        assert len(gateway.http.get("/audit/changes?after=start").json()["entries"]) == 24

        def count():
            return len(list_connections(gateway.popen.pid, cluster.servers))

        before, peak = count(), 0
        for number in range(50):
            with gateway.http.stream("GET", "/audit/changes?after=start", headers=LIVE) as feed:
                # Leave at a different point each time: before any event, between partitions, and after the last event.
                events = (line for line in feed.iter_lines() if line.startswith("data:"))
                for _ in range(number % 25):
                    next(events)
                peak = max(peak, count())

        # The gateway keeps one shared reader for each partition, with which it checks all requests' cursors.
        # Also wait to fall below the peak, because the last client's connections may still be closing.
        most = min(before + cluster.partitions + 2, peak - 1)
        after = until(count, accept=lambda connections: connections <= most)
        print(f"{before} connections before, {peak} at most, and {after} afterwards")  # noqa: T201 -- shown with -s
        assert "Traceback" not in gateway.log.read_text()
        assert "Unclosed" not in gateway.log.read_text()
