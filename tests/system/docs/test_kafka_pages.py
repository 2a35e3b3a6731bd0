"""The programs and commands of the pages on Kafka run with a test's addresses and topic names."""

import json
import os
import re
import subprocess
import sys
import uuid
from contextlib import ExitStack
from pathlib import Path

import pytest

from deploy.stack.kafka import free_port
from mnemolog import Memory, Publisher
from tests.support.examples import fill_in, join_lines, matches, read_programs, run_program
from tests.support.system.signing_site import SigningSite
from tests.support.waiting import until

pytestmark = pytest.mark.system
PUBLISHER, OVER_HTTP, SIGNED, CONFLUENT = read_programs("kafka/publishing.md")[:4]
(KAFKAJS,) = read_programs("kafka/publishing.md", "js")
(CONSUMER,) = read_programs("kafka/consuming.md")
KAFKA = "localhost:9092"
UNSIGNED = {"acme": "free"}


@pytest.fixture
def site(kafka, redis, tmp_path):
    """Return a deployment in which the tenant acme must sign, with a token and a client of the tenant free."""
    site = SigningSite(kafka, redis, tmp_path)
    site.token = site.operate("tokens", "create", "--tenant", "free")["token"]
    site.inbox = {KAFKA: site.cluster.servers, "memory.inbox": site.cluster.topic("memory.inbox")} | UNSIGNED
    with Memory(site.url, token=site.token) as site.memory:
        yield site
    site.stop()


def test_the_consumer_sees_what_each_publisher_sends_and_its_erasure(site, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    address = {f'"{KAFKA}"': f"{site.cluster.servers!r}, topic_prefix={site.cluster.prefix!r}"}
    add = 'publisher.add_memory(agent="planner", invoker="cy", content="Cy rows.")'
    key = site.operate("keys", "create", "--tenant", "acme", "--actor", "agent/planner")
    (tmp_path / "key.json").write_text(json.dumps(key))
    run_program(fill_in(PUBLISHER, address | UNSIGNED))
    run_program(fill_in(SIGNED, address | {"...": add}), Publisher=Publisher)
    over_http = fill_in(OVER_HTTP.strip(), {"http://127.0.0.1:8080": site.url, "…": site.token})
    run_program(f"with {over_http} as publisher: {add}", Publisher=Publisher)
    subprocess.run([sys.executable, "-c", fill_in(CONFLUENT, site.inbox)], check=True)
    until(lambda: len(site.memory.list()) == 4)

    program = fill_in(CONSUMER, {KAFKA: site.cluster.servers, "memory.facts": site.cluster.topic("memory.facts")})
    with subprocess.Popen([sys.executable, "-uc", program], stdout=subprocess.PIPE, text=True) as consumer:
        try:
            kept = sorted(consumer.stdout.readline().strip().split(maxsplit=2)[2] for _ in range(5))
            assert kept == ["ann Ann prefers dark mode.", "ann Likes tea.", "bob Likes tea.", *["cy Cy rows."] * 2]
            (entry,) = site.memory.list(user="bob")
            site.memory.delete(entry.id)
            verb, ids = consumer.stdout.readline().split(maxsplit=1)
            assert (verb, entry.id in ids) == ("delete", True)
        finally:
            consumer.terminate()


@pytest.mark.skipif("TEST_KAFKAJS" not in os.environ, reason="TEST_KAFKAJS names no folder with `npm install kafkajs`")
def test_kafkajs_publishes_with_its_defaults(site):
    command = ["node", "--input-type=module", "--eval", fill_in(KAFKAJS, site.inbox)]
    subprocess.run(command, cwd=os.environ["TEST_KAFKAJS"], check=True)
    until(lambda: sorted(entry.user for entry in site.memory.list()) == ["ann", "bob"])


def run_shell(script):
    return subprocess.check_output(["/bin/sh", "-ec", script], text=True)


def start_process(running, command):
    process = running.enter_context(subprocess.Popen(["/bin/sh", "-c", f"exec {command}"], stdout=subprocess.PIPE))
    running.callback(process.terminate)
    return process


def test_a_folder_moves_to_kafka_and_is_published_to_and_backed_up(kafka, redis, tmp_path, monkeypatch):
    def export_printed(output):
        for name, value in re.findall(r"(MNEMOLOG_\w+)=(\S+)", output):
            monkeypatch.setenv(name, value)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_PORT", str(free_port()))  # 8080 may be taken
    with Memory("./memory") as memory:
        memory.add("Ann prefers dark mode.", user="ann")
    export_printed(run_shell("mnemolog tokens create --data ./memory"))
    monkeypatch.setenv("MNEMOLOG_TOPIC_PREFIX", f"t{uuid.uuid4().hex[:8]}.")
    settings, topics, moving, processes = read_programs("kafka/setup.md", "sh")
    settings = fill_in(settings, {KAFKA: kafka.servers, "redis://localhost:6379/0": redis.url})
    export_printed(run_shell(f"{settings}env"))
    run_shell(topics + moving)

    with ExitStack() as running:
        _, gateway = (start_process(running, command) for command in join_lines(processes))
        assert gateway.stdout.readline().startswith(b"mnemolog serves ")
        memory = running.enter_context(Memory())
        assert [entry.text for entry in memory.list(user="ann")] == ["Ann prefers dark mode."]
        verify, shown = read_programs("kafka/setup.md", "console")[0].removeprefix("$ ").split("\n", 1)
        assert matches(shown, run_shell(verify))

        Path("commands.jsonl").write_text(*read_programs("kafka/publishing.md", "json"))
        (publish,) = [block for block in read_programs("kafka/publishing.md", "sh") if block.startswith("mnemolog")]
        run_shell(fill_in(publish, {KAFKA: kafka.servers}))
        create, search = re.findall(r"^\$ (.*)", *read_programs("kafka/publishing.md", "console"), re.MULTILINE)
        export_printed(run_shell(create.removeprefix(".venv/bin/")))
        assert "Ann rows on Sundays." in run_shell(search)

        run_shell(fill_in(*read_programs("kafka/recovery.md", "sh"), {"/backups/": ""}))
    assert "Ann rows on Sundays." in Path("2026-11-25", "facts.jsonl").read_text("utf-8")
