"""Limit the number of sequential Redis round trips per turn and per replay."""

import pytest

from mnemolog import Memory
from mnemolog.process.server_process import run_json
from tests.support.distant_redis import open_distant_redis
from tests.support.redis_servers import shared_redis
from tests.support.system.gateways import Workers, gateway, surround
from tests.support.waiting import until

pytestmark = pytest.mark.system

REQUEST = "Where do the tomatoes grow in my garden?"
FOLLOW_UP = "And which tomatoes?"


@pytest.fixture
def relay():
    with open_distant_redis(shared_redis()) as running:
        yield running


@pytest.fixture
def partitions():
    return 1


@pytest.fixture
def memory(kafka, partitions, relay, tmp_path, monkeypatch):
    cluster = kafka.topics(partitions)
    surround(monkeypatch, cluster, shared_redis())
    with Workers(cluster, shared_redis()), gateway(tmp_path / "gateway", cluster, relay.url) as server:
        token = run_json("tokens", "create", "--tenant", "garden", "--role", "program", "--role", "auditor")["token"]
        with Memory(server.wait_ready(120).url, token=token) as client:
            yield client


def count_round_trips(relay, chat, question):
    before = relay.round_trips
    turn = chat.begin_turn(question)
    turn.finish(f"The tomatoes of your garden grow in bed {before}.")
    assert {item.kind for item in turn.context.items} == {"memory", "message"}
    return relay.round_trips - before


def test_turn_needs_at_most_20_sequential_reads_and_a_follow_up_at_most_24(memory, relay):
    memory.add("Ann grows tomatoes in her garden.", user="ann")
    memory.add("Ann wants short answers.", user="ann", pinned=True)
    memory.conversation("old", user="ann").begin_turn("The tomatoes grow in my garden.").finish("Water the tomatoes.")

    relay.delay_seconds = 0.03  # Long enough for concurrent reads to overlap, even on a busy machine.
    counts = []

    def count_fewest():
        """Run two more turns, and return the minimum counts. Reconnects and periodic work only add round trips."""
        chat = memory.conversation(str(len(counts)), user="ann")
        counts.append([count_round_trips(relay, chat, question) for question in (REQUEST, FOLLOW_UP)])
        return [min(column) for column in zip(*counts, strict=True)]

    count_round_trips(relay, memory.conversation("first", user="ann"), REQUEST)  # Later turns also check this answer.
    until(count_fewest, accept=lambda fewest: 0 < fewest[0] <= 20 and fewest[1] <= 24, timeout=120)


@pytest.mark.parametrize("partitions", [8])
def test_a_replay_needs_at_most_20_sequential_reads_even_if_every_partition_has_data(memory, relay):
    agents = [f"agent-{number}" for number in range(24)]
    for agent in agents:
        memory.add(f"A note by {agent}.", user="ann", agent=agent)
    memory.session("order", user="ann").add("paid", {"sum": 7})

    relay.delay_seconds = 0.03

    def count_round_trips_of_replay():
        before = relay.round_trips
        replay = memory.replay(user="ann")
        assert (sorted(entry.agent for entry in replay.memories), len(replay.events)) == (sorted(agents), 1)
        return relay.round_trips - before

    until(count_round_trips_of_replay, accept=lambda count: 0 < count < 20, timeout=120)  # One more is not counted.
