"""A request's cost, in Redis commands and bytes sent by Kafka, does not grow with other users' data."""

import operator
import os
import re
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import pytest
import redis

from mnemolog.domain.values.ids import slot_of
from mnemolog.gateway.app import operations
from mnemolog.projections.redis_store.plan import PartitionKeys
from tests.support.redis_servers import RedisServer
from tests.support.system.reading import list_reads, running, serving, store_ann, store_session, write
from tests.support.waiting import until

pytestmark = pytest.mark.system
PARTITIONS = 4
SAMPLES = 4


class Cost(NamedTuple):
    commands: int
    scans: int
    sent: int


def list_all_reads(ids, erasures):
    paths = [f"erasures/{erasures[0]}", *(f"erasures/{erasure}/receipt" for erasure in erasures)]
    paths += ["overview", "principals", "usage?limit=1", f"sessions/{ids['session']}"]
    return [
        *list_reads(**ids),
        *(("GET", f"/audit/{path}", None) for path in paths),
        ("GET", f"/memories/{ids['memory']}/origin", None),
        ("GET", "/people/ann/erasure", None),
        ("POST", "/undo/preview", {"conversation": "trip", "user": "ann"}),
        ("POST", "/forget/preview", {"about": ids["memory"], "user": "ann"}),
        ("GET", f"/memories/{ids['memory']}/answers", None),
        ("GET", f"/messages/{ids['message']}/given", None),
        ("GET", f"/messages/{ids['message']}/repeats", None),
        *(
            ("POST", path, {"user": "ann", "query": "tea"})
            for path in ("/memories/search", "/messages/search", "/context")
        ),
        ("POST", "/index", {"user": "ann"}),
        ("GET", "/memories/count?user=ann", None),
        ("GET", f"/messages/{ids['message']}", None),
        ("POST", "/v1/admin/retentionConfig/preview", {"messageDays": 30}),
        ("GET", "/sessions?user=cem", None),
        ("GET", "/events?user=cem&session=order", None),
        ("GET", "/events?user=cem&type=paid", None),
        ("GET", "/events?type=refunded", None),
        ("GET", "/events/count?user=cem&by=type", None),
        # Replay Cem instead of Ann, because the slot of Ann's space contains every user's sessions.
        ("GET", "/audit/replay?user=cem", None),
    ]


def test_every_route_that_reads_is_measured():
    reads = list_all_reads(dict.fromkeys(("memory", "message", "space", "session"), "id"), ["id"])
    measured = [f"{method} {path.partition('?')[0]}" for method, path, _ in reads]
    routes = [f"{one.method} {one.path}" for one in operations() if one.effect == "read" or "/audit/" in one.path]
    routes.remove("POST /conversations/{name}/learn/estimate")  # It needs a language model.
    patterns = {route: re.compile(re.sub(r"\\{\w+\\}", "[^/]+", re.escape(route))) for route in routes}
    assert [route for route, pattern in patterns.items() if not any(map(pattern.fullmatch, measured))] == []


def store_others(http, space, people):
    for number in people:
        user = f"user-{number}"
        messages = [{"role": "user", "text": os.urandom(500).hex()} for _ in range(60)]
        write(http, "POST", "/conversations/chat/messages", {"user": user, "messages": messages})
        write(http, "POST", "/memories/batch", {"memories": [{"user": f"{user}-{n}", "text": "x"} for n in range(5)]})
        store_session(http, space, user, 10)
        write(http, "POST", "/events", {"user": f"{user}-0", "session": "order", "type": "paid"})


def test_request_costs_do_not_grow_with_other_users_data(kafka, tmp_path, request):
    if kafka.broker is None or not Path(f"/proc/{kafka.broker.pid}/io").exists():
        pytest.skip("bytes are counted for a local broker on Linux only")
    server = RedisServer()
    client = redis.Redis.from_url(server.url)
    request.addfinalizer(server.remove)
    request.addfinalizer(client.close)
    prefix = kafka.topics(PARTITIONS).prefix
    settings = {"runtime": "kafka", "kafka": kafka.servers, "redis": server.url, "partitions": PARTITIONS}
    settings |= {"topic_prefix": prefix, "data": tmp_path, "token_key": "5e" * 32}

    def read_counters():
        calls = {name: stats["calls"] for name, stats in client.info("commandstats").items()}
        sent = re.search(r"wchar: (\d+)", Path(f"/proc/{kafka.broker.pid}/io").read_text())[1]
        return Cost(sum(calls.values()), calls.get("cmdstat_scan", 0) + calls.get("cmdstat_keys", 0), int(sent))

    def measure(request):
        before = read_counters()
        write(http, *request)
        return Cost(*map(operator.sub, read_counters(), before))

    def is_indexed():
        gaps = re.findall(r'^mnemolog_gap_records\{.*role="vectors".*\} (.+)$', http.get("/metrics").text, re.MULTILINE)
        return gaps == ["0.0"] * PARTITIONS

    def measure_all():
        """Return each request's minimum cost, because background polling inflates some samples."""
        write(http, "POST", "/v1/memories/search", {"agentID": "assistant", "invokerID": "user-0-0", "query": "x" * 5})
        until(is_indexed, 0.2)  # otherwise the indexer's reads would be counted
        samples = defaultdict(list)
        for read in list_all_reads(ids, erasures) * SAMPLES:
            samples[f"{read[1]} {read[2] or ''}".strip()].append(measure(read))
        leavers = [write(http, "POST", "/memories", {"user": f"leaver-{n}", "text": "x"}) for n in range(SAMPLES)]
        samples["forget"] = [measure(("DELETE", f"/people/{one['user']}")) for one in leavers]
        return {name: Cost(*map(min, *costs)) for name, costs in samples.items()}

    # Run no retention worker, because its periodic rounds would be counted as request costs.
    with (
        running(None, "worker", "sequencer", **settings),
        running(None, "worker", "projector", **settings) as projector,
        serving(None, "--no-auth", **settings) as http,
    ):
        ids = store_ann(http)
        write(http, "POST", "/events", {"user": "cem", "session": "order", "type": "paid"})
        write(http, "POST", "/memories", {"user": "bob", "text": "x"})
        memory = write(http, "POST", "/memories", {"user": "ann", "text": "x"})["id"]
        http.delete(f"/memories/{memory}").raise_for_status()
        erasures = [write(http, "DELETE", "/people/bob")["id"], memory]
        store_others(http, ids["space"], range(8))
        small = measure_all()
        store_others(http, ids["space"], range(8, 80))
        large = measure_all()
        projector.terminate()
        projector.wait()
        other = (slot_of("local", "assistant", "ann") + 1) % PARTITIONS
        client.delete(PartitionKeys(f"{prefix}mnemolog", "1", other).checkpoint)
        statuses = [http.get(path).status_code for path in ("/people", f"/memories/{ids['memory']}", "/health/ready")]
        assert statuses == [503, 200, 200], "a lost partition stops no other"
    allowed = {name: Cost(cost.commands * 2 + 60, 0, cost.sent * 1.5 + 300_000) for name, cost in small.items()}
    for name in ("forget", "/people/ann/erasure", "/people/ann/export"):
        # These requests search the tenant for similar names, which costs one command per user index.
        allowed[name] = allowed[name]._replace(commands=allowed[name].commands + 8 * 72)
    assert {
        name: (small[name], cost) for name, cost in large.items() if any(map(operator.gt, cost, allowed[name]))
    } == {}
