"""The programs and commands of the pages on Kafka run with a test's addresses and topic names."""

import json
import os
import re
import subprocess
import sys
import uuid
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

import httpx
import pytest

from deploy.stack.kafka import free_port
from deploy.stack.story import tell_story
from mnemolog import Memory, Publisher
from tests.support.examples import fill_in, find_block, join_lines, matches, read_programs, run_program
from tests.support.redis_servers import RedisServer
from tests.support.system.signing_site import SigningSite
from tests.support.waiting import until

pytestmark = pytest.mark.system
PAGE = Path(__file__).parents[3] / "docs" / "kafka" / "publishing.md"
*STORY, FORGET, CONFLUENT, OVER_HTTP, SIGNED = read_programs("kafka/publishing.md")
(KAFKAJS,) = read_programs("kafka/publishing.md", "js")
(CONSUMER,) = read_programs("kafka/consuming.md")
KAFKA = "localhost:9092"
UNSIGNED = {"acme": "free"}


@pytest.fixture(scope="module")
def site(kafka, tmp_path_factory):
    """Return a deployment in which the tenant acme must sign, with a token and a client of the tenant free."""
    redis = RedisServer()
    site = SigningSite(kafka, redis, tmp_path_factory.mktemp("site"))
    site.token = site.operate("tokens", "create", "--tenant", "free")["token"]
    site.inbox = {KAFKA: site.cluster.servers, "memory.inbox": site.cluster.topic("memory.inbox")} | UNSIGNED
    site.address = {f'"{KAFKA}"': f"{site.cluster.servers!r}, topic_prefix={site.cluster.prefix!r}"}
    with Memory(site.url, token=site.token) as site.memory:
        yield site
    site.stop()
    redis.remove()


def check_output(program, printed):
    shown = re.match(r"```\n\n```text\n(.*?)```", PAGE.read_text("utf-8").partition(program)[2], re.DOTALL)
    assert shown is None or matches(shown[1], printed), printed


def describe_turn(memory, user):
    question, *replies = until(lambda: memory.conversation("shop", user=user).messages())
    assert [reply.question for reply in replies] == [question.id] * 3
    return [(message.role, message.text, message.metadata) for message in (question, *replies)]


def test_the_story_of_the_publishing_page(site, monkeypatch, capsys):
    monkeypatch.setenv("MNEMOLOG_URL", site.url)
    monkeypatch.setenv("MNEMOLOG_TOKEN", site.token)
    names = run_program(fill_in(STORY[0], site.address | UNSIGNED))
    for program in STORY[1:]:
        # A reader takes longer from one program to the next than the views need.
        site.memory.conversation("barrier", user="ann").add("system", "This returns once the views show it.")
        names = run_program(program, **names)
        check_output(program, printed := capsys.readouterr().out)

    command, shown = read_programs("kafka/publishing.md", "console")[0].split("\n", 1)
    arguments = fill_in(command, UNSIGNED | {"TIME": printed.strip()}).split()[2:]
    assert matches(shown, site.run(*arguments).stdout)

    context = next(block for block in read_programs("kafka/publishing.md", "sh") if "/context" in block)
    assert "Bergen" in json.loads(run_shell(context))["text"]

    outcomes = {"memory.outcomes": site.cluster.topic("memory.outcomes")}
    position = run_program(fill_in(CONFLUENT, site.inbox | outcomes))["position"]
    check_output(CONFLUENT, capsys.readouterr().out)
    headers = {"authorization": f"Bearer {site.token}", "mnemolog-position": position}
    assert "Likes tea." in httpx.get(f"{site.url}/memories?user=bob", headers=headers, trust_env=False).text

    if "TEST_KAFKAJS" in os.environ:  # a folder with `npm install kafkajs`
        command = ["node", "--input-type=module", "--eval", fill_in(KAFKAJS, site.inbox)]
        subprocess.run(command, cwd=os.environ["TEST_KAFKAJS"], check=True)
        assert describe_turn(site.memory, "bob") == describe_turn(site.memory, "ann")

    run_program(FORGET, **names)["memory"].close()
    check_output(FORGET, capsys.readouterr().out)


def test_the_readmes_program_finds_what_it_has_published(site, monkeypatch, capsys):
    monkeypatch.setenv("MNEMOLOG_URL", site.url)
    monkeypatch.setenv("MNEMOLOG_TOKEN", site.token)
    run_program(fill_in(*read_programs("../README.md", "py"), site.address | UNSIGNED))
    assert capsys.readouterr().out == "Dee prefers dark mode.\n"


def test_the_consumer_sees_what_each_publisher_sends_and_its_erasure(site, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    add = 'publisher.publish("memories.add.v1", {"user": "cy", "text": "Cy rows."})'
    key = site.operate("keys", "create", "--tenant", "acme", "--actor", "agent/planner")
    (tmp_path / "key.json").write_text(json.dumps(key))
    run_program(fill_in(SIGNED, site.address | {"...": add}), Publisher=Publisher)
    over_http = fill_in(OVER_HTTP.strip(), {"http://127.0.0.1:8080": site.url, "…": site.token})
    run_program(f"with {over_http} as publisher: {add}", Publisher=Publisher)
    (entry,) = until(lambda: site.memory.list(user="cy"))

    program = fill_in(CONSUMER, {KAFKA: site.cluster.servers, "memory.facts": site.cluster.topic("memory.facts")})
    with subprocess.Popen([sys.executable, "-uc", program], stdout=subprocess.PIPE, text=True) as consumer:
        try:
            lines = iter(consumer.stdout.readline, "")
            kept = list(islice((line for line in lines if line.endswith(" cy Cy rows.\n")), 2))
            assert f"keep {entry.id} cy Cy rows.\n" in kept
            site.memory.delete(entry.id)
            assert next(line for line in lines if entry.id in line).startswith("delete ")
        finally:
            consumer.terminate()


def test_the_demo_of_the_stack_tells_its_story(site, monkeypatch, capsys):
    for name, value in site.environment.items():
        monkeypatch.setenv(name, value)

    tell_story(site.url, site.cluster.servers, site.cluster.prefix)

    before, after = capsys.readouterr().out.split("Ann is forgotten")
    for told in ("rejected, version-mismatch", 'track({"order": 7})', "Oslo.', which now reads 'Ann lives in Bergen"):
        assert told in before
    assert '"content":"Ann lives in Oslo."' in before
    assert (after.count("tombstone demo/memory/"), "Oslo" in after) == (2, False)
    assert re.search(r"erased .* was there.*nothing differs", after, re.DOTALL)


def run_shell(script):
    return subprocess.check_output(["/bin/sh", "-ec", script], text=True)


def start_process(running, command):
    process = running.enter_context(subprocess.Popen(["/bin/sh", "-c", f"exec {command}"], stdout=subprocess.PIPE))
    running.callback(process.terminate)
    return process


@pytest.mark.timeout(900)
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
    settings, topics, check, moving, processes, _qdrant, managed = read_programs("kafka/setup.md", "sh")
    settings = fill_in(settings, {KAFKA: kafka.servers, "redis://localhost:6379/0": redis.url})
    export_printed(run_shell(f"{settings}env"))
    run_shell(topics + check + managed + moving)

    with ExitStack() as running:
        health_port = str(free_port())
        worker = fill_in(find_block("kafka/operations.md", "HEALTH_PORT"), {"9090": health_port}).strip()
        processes = fill_in(processes, {"mnemolog worker all --data ./worker": f"env {worker}"})
        _, gateway = (start_process(running, command) for command in join_lines(processes))
        assert gateway.stdout.readline().startswith(b"mnemolog serves ")
        memory = running.enter_context(Memory())
        assert [entry.text for entry in memory.list(user="ann")] == ["Ann prefers dark mode."]
        verify, shown = read_programs("kafka/setup.md", "console")[0].removeprefix("$ ").split("\n", 1)
        assert matches(shown, run_shell(verify))

        Path("events.jsonl").write_text(*read_programs("kafka/publishing.md", "json"))
        (publish,) = [block for block in read_programs("kafka/publishing.md", "sh") if block.startswith("mnemolog")]
        run_shell(fill_in(publish, {KAFKA: kafka.servers}))
        export_printed(run_shell(read_programs("kafka/publishing.md", "sh")[0].splitlines()[-1]))
        assert "Ann rows on Sundays." in run_shell("mnemolog search rows --user ann")

        ask, shown = read_programs("kafka/operations.md", "console")[0].removeprefix("$ ").split("\n", 1)
        assert matches(shown.strip(), run_shell(fill_in(ask, {"9090": health_port})).strip())
        for command in ("projections status", "outcomes tail", "projections rebuild"):
            run_shell(find_block("kafka/operations.md", command))

        backup = fill_in(find_block("kafka/recovery.md", "audit export"), {"/backups/": ""})
        export_log, list_erasures = backup.splitlines()
        run_shell(export_log)
        memory.delete(next(entry.id for entry in memory.list(user="ann") if "dark mode" in entry.text))
        run_shell(list_erasures)

    check_restore(export_printed)


def check_restore(export_printed):
    """Restore the backup under a new prefix. The memory that was erased since does not come back."""

    def find(text):
        return find_block("kafka/recovery.md", text).replace("/backups/", "")

    prefix = {"restored.": f"r{uuid.uuid4().hex[:8]}."}
    export_printed(run_shell(fill_in(find("audit import"), prefix) + "env"))

    with ExitStack() as running:
        for command in join_lines(find("worker sequencer")):
            start_process(running, command)
        apply, verify = find("erasures apply").splitlines()
        until(lambda: subprocess.run(apply.split(), capture_output=True, check=False).returncode == 0)
        assert run_shell(f"{verify}\n{find('config rules')}").endswith("nothing differs\n")

        show = ["mnemolog", "audit", "show", "--agent", "assistant", "--user", "ann", "--tenant"]
        erased = subprocess.run([*show, "local"], capture_output=True, text=True, check=False)
        assert (erased.stdout, "erased to the end" in erased.stderr) == ("", True)
        assert "Ann rows on Sundays." in subprocess.check_output([*show, "acme"], text=True)
