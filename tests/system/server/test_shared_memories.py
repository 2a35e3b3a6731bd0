"""Shared memories on real servers: a large undo that is killed halfway, and an unavailable partition."""

import contextlib
import itertools
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis import Redis

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client import Unavailable
from mnemolog.domain.values.ids import partition_of, slot_in, slot_of
from mnemolog.process.server_process import ServerProcess
from tests.support.sharing import tell_people
from tests.support.system.gateways import Workers, surround
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.timeout(1_800)]
PARTITIONS = 4
TENANT = "local"
RULE = "The agency Fenwick books hotel rooms."
QUESTION = "Which agency books hotel rooms?"


@pytest.fixture
def start_server(tmp_path, monkeypatch):
    """Return a function that starts a server, on a folder unless the environment configures Kafka."""
    for name in [name for name in os.environ if name.startswith("MNEMOLOG_")]:
        monkeypatch.delenv(name)

    with contextlib.ExitStack() as stack:

        def start():
            environment = os.environ | {"MNEMOLOG_MODEL": "hashing", "MNEMOLOG_SHARED": "true"}
            server = ServerProcess(tmp_path / "data", "--no-auth", environment=environment)
            stack.callback(server.stop)
            return server.wait_ready(120)

        yield start


@pytest.fixture
def workers(kafka, redis, start_server, monkeypatch):
    """Run the workers of a Kafka deployment. Its gateways are started by `start_server`."""
    cluster = kafka.topics(PARTITIONS)
    surround(monkeypatch, cluster, redis.url)
    with Workers(cluster, redis.url) as running:
        yield running


def count_withdrawn(memory, rule):
    return sum(answer.withdrawn for answer in memory.answers(rule.id))


@pytest.mark.parametrize(("runtime", "people"), [("folder", 1_000), ("kafka", 250)])
def test_shared_memory_undo_can_be_completed_after_a_crash(runtime, people, start_server, request, capsys):
    if runtime == "kafka":
        request.getfixturevalue("workers")
    server = start_server()
    with Memory(server.url, patience=1) as memory, ThreadPoolExecutor(1) as background:
        rule = memory.add(RULE, user=SHARED)
        echoes = tell_people(memory, rule, "Fenwick does.", people)
        plan = memory.undo(memory=rule.id, user=SHARED)
        assert len({answer.user for answer in plan.answers if answer.echo}) == people

        applying = background.submit(plan.apply)
        until(lambda: memory.get_message(echoes[people // 3].id).withdrawn, pause=0.01, timeout=400)
        server.kill()
        with pytest.raises(Unavailable):
            applying.result()

    server = start_server()
    with Memory(server.url) as memory:
        assert people // 3 < count_withdrawn(memory, rule) < people

        assert main(["undo", "--memory", rule.id, "--user", SHARED, "--to", server.url, "--apply", "--json"]) == 0
        printed = capsys.readouterr()
        assert (json.loads(printed.out)["id"], count_withdrawn(memory, rule)) == (plan.id, people)
        assert f"answers: {people:,} of {people:,}" in printed.err

        memory.undo(of=plan.id, user=SHARED).apply()
        assert (count_withdrawn(memory, rule), memory.get(rule.id).text) == (0, RULE)


def test_a_turn_continues_while_the_shared_partition_is_unavailable(workers, redis, start_server):
    with Memory(start_server().url, patience=1) as memory:
        rule = memory.add(RULE, user=SHARED, pinned=True)
        away = partition_of(slot_in(rule.id), PARTITIONS)
        names = (f"person-{number}" for number in itertools.count())
        user = next(name for name in names if partition_of(slot_of(TENANT, "assistant", name), PARTITIONS) != away)
        own = memory.add("This person books hotel rooms early.", user=user)
        memory.conversation("earlier", user=user).begin_turn(QUESTION).finish(RULE)
        running = memory.conversation("running", user=user).begin_turn(QUESTION)
        assert f"shared memory: {RULE}" in running.system

        with workers.without_projector(away), Redis.from_url(redis.url) as views:
            views.delete(*views.scan_iter(f"*{{p{away}}}*"))
            with pytest.raises(Unavailable):
                memory.get(rule.id)

            assert not running.finish("Fenwick does.").withdrawn
            turn = memory.conversation("later", user=user).begin_turn(QUESTION)
            assert (own.text in turn.system, f"assistant: {RULE}" in turn.system) == (True, True)
            assert ("shared memory" in turn.system, turn.context.missing > 0) == (False, True)
            assert turn.finish("I cannot tell now.").text

        until(lambda: f"shared memory: {RULE}" in memory.context(QUESTION, user=user).text)
