"""Run every code block in the Kafka documentation with test addresses and topic names, and check its output.

All tests share the deployment created by the setup page. It uses two partitions instead of eight, because exports,
rebuilds and audits process every partition, even empty ones.
"""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import uuid
from contextlib import closing, suppress
from dataclasses import replace
from itertools import islice
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest
from confluent_kafka import Producer
from kafka import KafkaProducer
from redis import Redis

from deploy.stack.kafka import JAVA_OPTIONS, CannotStart, free_port, libraries
from deploy.stack.story import tell_story
from mnemolog import Memory, Publisher, TurnEvent
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.containers import skip_or_fail
from tests.support.examples import fill_in, join_lines, matches, run_program
from tests.support.redis_servers import KVROCKS, RedisServer
from tests.support.refund_desk import install_typescript_program, serve_refund_desk
from tests.support.terminal import Page, Terminal
from tests.support.waiting import until

pytestmark = pytest.mark.system
ROOT = Path(__file__).parents[3]
KAFKA = "localhost:9092"
METRICS_TOKEN = "figures"
KAFKAS_TOOLS = {
    "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
    "kafka-console-consumer.sh": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-consumer-groups.sh": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
}


def make_prefix():
    return f"t{uuid.uuid4().hex[:8]}."


def fetch(port, path):
    """Fetch a path from a worker or gateway. Return the body, or an empty string if the status is not 200."""
    with suppress(httpx.TransportError), httpx.Client(trust_env=False, verify=False) as http:  # noqa: S501 -- plain HTTP
        page = http.get(f"http://127.0.0.1:{port}{path}", headers={"authorization": f"Bearer {METRICS_TOKEN}"})
        return page.text if page.is_success else ""
    return ""


def wait_ready(port):
    until(lambda: fetch(port, "/health/ready"), pause=0.3, timeout=240)


def move_folder(terminal, page, kafka, redis):
    """Create a folder with two users and migrate it to new topics. Return the token created before the migration."""
    with Memory("./memory") as memory:
        memory.add("Ann prefers dark mode.", user="ann")
        memory.add("Fay prefers light mode.", user="fay")
    terminal.paste(terminal.type("mnemolog tokens create --data ./memory"))

    servers = {KAFKA: kafka.servers, "redis://localhost:6379/0": redis.url, "PARTITIONS=8": "PARTITIONS=2"}
    terminal.run(page.take("config check", servers))
    for command in ("topics create", "topics check", "--accept", "audit import"):
        terminal.run(page.take(command))
    return os.environ["MNEMOLOG_TOKEN"]


def start_processes(terminal, page, worker_port, gateway_port):
    """Start the gateway, and start the worker on the port from the operations page."""
    with_port = Page("kafka/operations.md").take("HEALTH_PORT", {"9090": str(worker_port)}).code.strip()
    worker, gateway = join_lines(page.take("serve", {"mnemolog worker all --data ./worker": with_port}).code)
    terminal.start(worker)
    terminal.start(f"{gateway} > gateway.out")

    wait_ready(worker_port)
    wait_ready(gateway_port)
    assert until(Path("gateway.out").read_text).startswith("mnemolog serves ")


@pytest.fixture(scope="module")
def site(kafka, tmp_path_factory):
    """Return a deployment with a client for tenant `acme`. Tenant `bank` requires signed commands."""
    folder, page, prefix = tmp_path_factory.mktemp("site"), Page("kafka/setup.md"), make_prefix()
    (folder / "redis.conf").write_text(page.take("maxmemory").code)
    redis = RedisServer("--include", str(folder / "redis.conf"))
    worker_port, gateway_port = free_port(), free_port()

    try:
        with pytest.MonkeyPatch.context() as patch, Terminal(patch) as terminal:
            patch.chdir(folder)
            patch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
            terminal.paste(f"MNEMOLOG_MODEL=hashing MNEMOLOG_TOPIC_PREFIX={prefix} MNEMOLOG_PORT={gateway_port}")
            patch.setenv("MNEMOLOG_METRICS_TOKEN", METRICS_TOKEN)
            folders_token = move_folder(terminal, page, kafka, redis)

            security = Page("kafka/security.md")
            terminal.paste(terminal.run(security.take("keys authority")))
            terminal.run(security.take("SIGNED_TENANTS"))

            start_processes(terminal, page, worker_port, gateway_port)

            _activate, create_token = join_lines(Page("pipeline/publish.md").take("tokens create").code)
            terminal.paste(terminal.type(create_token))
            with Memory() as memory:
                yield SimpleNamespace(
                    servers=kafka.servers,
                    prefix=prefix,
                    redis=redis,
                    url=os.environ["MNEMOLOG_URL"],
                    token=os.environ["MNEMOLOG_TOKEN"],
                    folders_token=folders_token,
                    memory=memory,
                    worker_port=worker_port,
                    setup_page=page,
                    address={f'"{KAFKA}"': f"{kafka.servers!r}, topic_prefix={prefix!r}"},
                )
    finally:
        redis.remove()


@pytest.fixture
def terminal(site, tmp_path, monkeypatch):
    """Return a terminal in an empty folder, configured for the deployment. Its processes are stopped on teardown."""
    monkeypatch.chdir(tmp_path)
    with Terminal(monkeypatch) as terminal:
        yield terminal


def check_settings(block):
    """Validate the settings exported by a code block, without starting anything: the servers may not exist."""
    with pytest.MonkeyPatch.context() as patch:
        terminal = Terminal(patch)
        terminal.run(block)
        assert terminal.type("mnemolog config check").endswith("the settings are valid\n")


def test_a_folder_can_be_moved_to_kafka(site, terminal):
    with site.setup_page as page, Memory(site.url, token=site.folders_token) as memory:
        assert [entry.text for entry in memory.list(user="ann")] == ["Ann prefers dark mode."]
        terminal.run(page.take("audit verify"))
        check_settings(page.take("QDRANT", {"…": "secret"}))

    with closing(Redis.from_url(site.redis.url, decode_responses=True)) as client:
        limits = client.config_get("maxmemory*")
    assert (limits["maxmemory"], limits["maxmemory-policy"]) == (str(4 << 30), "noeviction")


def describe_turn(memory, user):
    question, *replies = until(lambda: memory.conversation("shop", user=user).messages())
    assert [reply.question for reply in replies] == [question.id] * 3
    return [(message.role, message.text, message.metadata) for message in (question, *replies)]


def move_to_kafka(site):
    """Return the changes that the manual prescribes for moving a program from a folder to Kafka."""
    memory, publisher = Page("pipeline/publish.md").take('Publisher("localhost', site.address).code.splitlines()
    return {'memory = Memory("./memory")': memory, "publisher = memory.publisher()": publisher}


def test_the_first_publishing_program_runs_on_kafka_with_only_its_connections_changed(site, terminal):
    page = Page("../README.md")
    terminal.run(page.take("memory.publisher()", move_to_kafka(site)))
    replayed = terminal.run(page.take("audit replay", {"--data ./memory": "--tenant acme"}))
    assert "I have moved" in replayed
    assert "Bergen" not in replayed


@pytest.mark.parametrize(("name", "end"), [("pipeline/publish.md", "## Run it on Kafka"), ("pipeline/replay.md", None)])
def test_pipeline_examples_print_the_documented_output_on_kafka(site, terminal, name, end):
    for block in Page(name, end=end).take_all(move_to_kafka(site) | {"--data ./memory": "--tenant acme"}):
        terminal.run(block)
    terminal.variables["memory"].close()


def test_documented_query_examples_work_in_python_and_curl(site, terminal):
    page = Page("pipeline/query.md")
    page.take("read_json")  # The tests do not install DuckDB.
    *_, responses = map(terminal.run, page.take_all(move_to_kafka(site)))
    terminal.variables["memory"].close()

    bodies = json.loads(f"[{responses.replace('}{', '},{')}]")
    events, across_sessions, messages, home, memory_hits, message_hits, context = bodies
    assert across_sessions == events
    assert [(event["sequence"], event["type"]) for event in events["items"]] == [(1, "sent")]
    assert home["text"] == memory_hits["items"][0]["text"] == "Lives in Oslo."
    assert messages["items"][0]["text"] == message_hits["items"][0]["text"] == "My parcel is late."
    assert "My parcel is late." in context["text"]


def test_retention_sweep_writes_a_tombstone_for_each_erased_fact(site, terminal):
    page = Page("pipeline/retention.md")
    terminal.paste(terminal.run(page.take("tokens create")))
    values = {'"./trial"': "", " --data ./trial": "", KAFKA: site.servers, "memory.facts": f"{site.prefix}memory.facts"}
    *_, records = map(terminal.run, page.take_all(values))
    terminal.variables["memory"].close()

    erased = " ".join(re.findall("erasure of (.*)", records)).split()
    assert sorted(re.findall("tombstone (.*)", records)) == sorted(erased)
    assert {"group", "session"} <= {key.split("/")[1] for key in erased}


def test_examples_on_the_publishing_page_work(site, terminal):
    with Page("guide/published-turns.md") as page:
        terminal.run(page.take('Publisher("localhost', site.address))
        terminal.run(page.take("memory.given"))
        publish_whole_turn(terminal)
        assert "Bergen" in json.loads(terminal.run(page.take("/context")))["text"]

        publish_from_other_clients(site, terminal)

        page.take("agent.mts")  # This block is run by the next test.

        terminal.run(page.take("memory.forget"))
        terminal.variables["memory"].close()


def publish_whole_turn(terminal):
    """Publish the same turn as the KafkaJS example, but from Python."""
    call = {"id": "c1", "function": {"name": "track", "arguments": '{"order": 7}'}}
    messages = [
        {"role": "user", "content": "Where is my order?"},
        {"role": "assistant", "content": None, "tool_calls": [call]},
        {"role": "tool", "tool_call_id": "c1", "content": {"parcel": "ZX81"}},
        {"role": "assistant", "content": "It has shipped."},
    ]
    publisher = terminal.variables["publisher"]
    receipt = publisher.publish(TurnEvent(user="ann", conversation="shop", messages=messages))
    publisher.outcome(receipt)
    terminal.variables["memory"].wait_visible(receipt)
    assert re.search(
        "Where is my order.*It has shipped", terminal.type("mnemolog conversations shop --user ann"), re.DOTALL
    )


def publish_from_other_clients(site, terminal):
    inbox = {KAFKA: site.servers, "memory.inbox": f"{site.prefix}memory.inbox"}

    with Page("kafka/publishing.md", end="## Other ways in") as page:
        terminal.run(page.take("AsyncPublisher", site.address))
        terminal.run(page.take("confluent_kafka", inbox | {"memory.outcomes": f"{site.prefix}memory.outcomes"}))
        headers = {"authorization": f"Bearer {site.token}", "mnemolog-position": terminal.variables["position"]}
        assert "Likes tea." in httpx.get(f"{site.url}/memories?user=bob", headers=headers, trust_env=False).text

        kafkajs = page.take("kafkajs", inbox)
        if "TEST_KAFKAJS" in os.environ:  # a folder in which `npm install kafkajs` was run
            command = ["node", "--input-type=module", "--eval", kafkajs.code]
            subprocess.run(command, cwd=os.environ["TEST_KAFKAJS"], check=True)
            assert describe_turn(site.memory, "bob") == describe_turn(site.memory, "ann")


@pytest.mark.skipif(not os.environ.keys() >= {"TEST_KAFKAJS", "TEST_TYPESCRIPT"}, reason="no folders of npm packages")
def test_typescript_agent_pays_only_once_when_killed_at_each_step(site, terminal, monkeypatch):
    page = Page("guide/published-turns.md", "## Resume after a crash")
    source = (ROOT / "examples/published_agent.mts").read_text()
    program = fill_in(source, {KAFKA: site.servers, "memory.inbox": f"{site.prefix}memory.inbox"})
    command = page.take("node published_agent.mts")
    install_typescript_program("published_agent.mts", program)

    with serve_refund_desk() as desk:
        for name, value in desk.variables.items():
            monkeypatch.setenv(name, value)
        for desk.kills_at in ("first request", "payment", "second request"):
            with subprocess.Popen(shlex.split(command.code), stdout=subprocess.DEVNULL) as desk.agent:
                assert desk.agent.wait(120) == -signal.SIGKILL
            # Another turn is added between the crashes.
            site.memory.conversation("refunds", user="cal").begin_turn("Hello?").finish("One moment.")

        desk.kills_at = None
        terminal.run(command)
        terminal.run(command)

    assert desk.requests == ["first request"] * 2 + ["payment"] * 2 + ["second request"] * 2
    assert len(desk.payments) == 1
    question, *others = site.memory.conversation("refunds", user="cal").messages()
    replies = [(reply.role, reply.text) for reply in others if reply.question == question.id]
    assert replies == [("assistant", ""), ("tool", "paid"), ("assistant", "Order 7 is refunded.")]
    assert [message.text for message in others if message.role == "user"] == ["Hello?"] * 3


def test_librdkafka_partitions_like_java_only_with_the_documented_setting(kafka):
    cluster = kafka.topics(8)
    topic, users = cluster.topic("memory.inbox"), [f"user-{number}".encode() for number in range(20)]

    def choose_partitions(settings):
        partitions = {}
        producer = Producer({"bootstrap.servers": cluster.servers} | settings)
        for user in users:
            producer.produce(
                topic, b"", user, on_delivery=lambda _, sent: partitions.update({sent.key(): sent.partition()})
            )
        assert producer.flush(60) == 0
        return partitions

    with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
        as_java = {user: producer.send(topic, b"", user).get(60).partition for user in users}
    assert choose_partitions({"partitioner": "murmur2_random"}) == as_java != choose_partitions({})


def publish_in_other_ways(site, terminal):
    """Publish the same memory signed and over HTTP, then publish one with curl and one from a file."""
    add = 'publisher.publish("memories.add.v1", {"user": "cy", "text": "Cy rows."})'

    with Page("kafka/publishing.md", "## Other ways in") as page:
        terminal.type("mnemolog keys create --tenant bank --actor agent/rower --out key.json")
        assert "renewed until" in terminal.run(page.take("keys renew"))
        terminal.run(page.take("signing=", site.address | {"...": add}), Publisher=Publisher)

        over_http = page.take("token=", {"http://127.0.0.1:8080": site.url, "…": site.token})
        run_program(f"with {over_http.code.strip()} as publisher: {add}", Publisher=Publisher)
        assert "accepted" in terminal.run(page.take("/commands", {'"ann"': '"al"'}))

        Path("events.jsonl").write_text(page.take("Sundays").code)
        terminal.run(page.take("publish events.jsonl", {KAFKA: site.servers}))
        assert "1 accepted" in terminal.run(page.take("--name", {KAFKA: site.servers}))
        until(lambda: site.memory.list(user="dan"))
        assert "Dan rows on Sundays." in terminal.type("mnemolog search rows --user dan")


def test_documented_consumers_receive_published_memories_and_their_erasure(site, terminal):
    publish_in_other_ways(site, terminal)
    (entry,) = until(lambda: site.memory.list(user="cy"))

    with Page("kafka/consuming.md") as page:
        terminal.paste(terminal.run(page.take("tokens create")))
        feed = json.loads(terminal.run(page.take("after=start")))
        assert entry.id in [change["subject"] for change in feed["entries"]]
        terminal.run(page.take("follow_changes.py", {"examples/": f"{ROOT}/examples/"}))
        assert b"Cy rows." in Path("memories.db").read_bytes()

        page.take("kafka-console-consumer.sh")  # This block is run by the Kafka tools test.
        page.take("create_app")  # system/publishing/test_consuming.py runs this.
        program = page.take("KafkaConsumer", {KAFKA: site.servers, "memory.facts": f"{site.prefix}memory.facts"})

    with subprocess.Popen([sys.executable, "-uc", program.code], stdout=subprocess.PIPE, text=True) as consumer:
        try:
            lines = iter(consumer.stdout.readline, "")
            kept = list(islice((line for line in lines if line.endswith(" cy Cy rows.\n")), 2))
            assert f"keep {entry.id} cy Cy rows.\n" in kept
            site.memory.delete(entry.id)
            assert next(line for line in lines if entry.id in line) == f"delete ('{entry.id}',)\n"
        finally:
            consumer.terminate()


def test_the_stack_demo_runs_to_completion(site, terminal, capsys):
    tell_story(site.url, site.servers, site.prefix)

    before, after = capsys.readouterr().out.split("Ann is forgotten")
    assert re.search(r"Narvik: rejected, because .*version 2\b.*version 1\b", before)
    for expected in ('track({"order": 7})', "Oslo.', which now reads 'Ann lives in Bergen"):
        assert expected in before
    assert '"content":"Ann lives in Oslo."' in before
    assert after.count("tombstone demo/memory/") == 2
    assert "Oslo" not in after
    assert re.search(r"erased .* was there.*nothing differs", after, re.DOTALL)


def test_examples_on_the_security_page_work(site, terminal, tmp_path):
    (tmp_path / "kafka-password").write_text("secret\n")

    with Page("kafka/security.md") as page:
        page.take("keys authority")  # The site fixture runs these two blocks, and a separate test runs the third.
        page.take("SIGNED_TENANTS")
        page.take("kafka-acls.sh")

        check_settings(page.take("KAFKA_SASL", {"/secrets": str(tmp_path)}))
        check_settings(page.take("TOKEN_KEY"))
        terminal.run(page.take("config check"))

        terminal.run(page.take("keys create", {"https://memory.example.org": site.url}))
        assert "agent/planner" in terminal.run(page.take("keys list"))
        terminal.run(page.take("Publisher", site.address))
        terminal.run(page.take("keys revoke"))
        assert terminal.attempt("mnemolog keys renew key.json")[0] == 1


def test_documented_kafka_cli_commands_work(site, terminal):
    if not shutil.which("java"):
        skip_or_fail("java is not on the path")
    try:
        java = f"java {' '.join(JAVA_OPTIONS)} -cp '{libraries()}/*'"
    except CannotStart as error:
        skip_or_fail(str(error))

    def take(page, script, values):
        """Return a block with Kafka's script replaced by the equivalent Java command."""
        return Page(page).take(script, {script: f"{java} {KAFKAS_TOOLS[script]}", KAFKA: site.servers} | values)

    group = f"{site.prefix}mnemolog.sequencer"
    lag = terminal.run(take("kafka/operations.md", "kafka-consumer-groups.sh", {"mnemolog.sequencer": group}))
    assert re.search(rf"^{group} +{site.prefix}memory.commands +\d+ +\d+ +\d+ +\d+ ", lag, re.MULTILINE), lag

    for number in range(8):
        site.memory.add(f"Has read {number} books.", user="reader")
    topic = {"memory.facts": f"{site.prefix}memory.facts --max-messages 8"}
    facts = terminal.run(take("kafka/consuming.md", "kafka-console-consumer.sh", topic))
    assert re.search(r"ce_type:.*\t\S+@\d+\t\{", facts), facts
    assert "\tposition\t" not in facts

    topic = f"{make_prefix()}memory.inbox"  # An ACL on the shared inbox would lock out other tests.
    granted = terminal.run(take("kafka/security.md", "kafka-acls.sh", {"memory.inbox": topic}))
    assert f"name={topic}," in granted
    assert set(re.findall(r"principal=User:agent, host=\*, operation=(\w+)", granted)) == {"WRITE", "DESCRIBE"}


def test_examples_on_the_erasure_page_work(terminal, tmp_path, monkeypatch):
    with Page("kafka/erasure.md") as page:
        terminal.paste(terminal.run(page.take("tokens create")))
        erasure, _done = terminal.run(page.take("memory.forget")).split()
        monkeypatch.setenv("ID", erasure)
        terminal.run(page.take("/audit/erasures"))
        summary = (
            "…\nfacts: … erased values that Kafka's cleaner has not removed yet, …\n"
            "commands: … commands that may contain erased data until …\n"
        )
        assert matches(summary, terminal.type("mnemolog retention status --log"))
        check_settings(page.take("COMMAND_HOURS"))

        for name in ("dump.rdb", "temp-812.rdb"):
            (tmp_path / name).touch()
        terminal.run(page.take("temp-", {"/var/lib/redis": str(tmp_path)}))
        assert [path.name for path in tmp_path.glob("*.rdb")] == ["dump.rdb"]


def back_up_and_erase(site, terminal, page):
    """Back up the log, erase Fay's migrated memory, and write the erasure list."""
    site.memory.add("Gil rows on Sundays.", user="gil")
    export_log, list_erasures = join_lines(page.take("audit export", {"/backups/": ""}).code)
    terminal.type(export_log)

    with Memory(site.url, token=site.folders_token) as memory:
        (entry,) = memory.list(user="fay")
        memory.delete(entry.id)
    terminal.type(list_erasures)


def test_restore_does_not_bring_back_data_erased_after_the_backup(site, terminal, capsys):
    with Page("kafka/recovery.md") as page:
        back_up_and_erase(site, terminal, page)

        terminal.run(page.take("audit import", {"restored.": make_prefix(), "/backups/": ""}))
        for command in join_lines(page.take("worker sequencer").code):
            terminal.start(command)
        apply, verify = join_lines(page.take("erasures apply", {"/backups/": ""}).code)
        until(lambda: terminal.attempt(apply)[0] == 0, pause=1, timeout=240)
        assert_audit_passed(terminal.type(verify))

        capsys.readouterr()
        show = "mnemolog audit show --agent assistant"
        assert terminal.attempt(f"{show} --user fay --tenant local")[1] == ""
        assert "erased completely" in capsys.readouterr().err
        assert "Gil rows on Sundays." in terminal.type(f"{show} --user gil --tenant acme")

        # These remedies run on a healthy log here. system/kafka/test_lost_facts.py runs them on a damaged one.
        terminal.run(page.take("projections status"))
        terminal.run(Page("privacy/audit.md").take("config rules"))
        assert_audit_passed(terminal.run(page.take("audit verify")))
        check_settings(page.take("ACCEPT_LOST_COMMANDS"))
        terminal.run(page.take("SKIP_FACTS=0@811", {"/backups/": ""}))
        terminal.run(page.take("export MNEMOLOG_SKIP_FACTS"))
        assert "is live" in terminal.run(page.take("rebuild --accept"))


def test_log_can_be_moved_to_a_different_partition_count(site, terminal):
    with Page("kafka/scaling.md", end="## Views on disk") as page:
        status = page.take("projections status")
        until(lambda: status.is_shown(terminal.type(status.code)), pause=0.5)
        assert '\nmnemolog_store_used_ratio{resource="memory"} ' in fetch(httpx.URL(site.url).port, "/metrics")
        check_settings(page.take("FULL_PERCENT"))

        # The deployment is only idle here. system/kafka/test_growing.py covers the full procedure with all processes.
        new = {"16": "1", "v2.": make_prefix()}
        repartition = page.take("topics repartition", new)
        terminal.run(replace(repartition, shown=repartition.shown.replace("in 1 partitions", "in 1 partition")))
        terminal.run(page.take("export MNEMOLOG_TOPIC_PREFIX", new))
        terminal.start(page.take("worker projector").code)
        caught_up = "…partition 0: projected up to …, 0 behind\n"
        until(lambda: matches(caught_up, terminal.attempt(status.code)[1]), pause=1, timeout=240)
        terminal.run(page.take("audit verify"))


def test_views_can_be_moved_to_kvrocks(terminal, tmp_path):
    program = os.environ.get(KVROCKS) or shutil.which("kvrocks")
    if not program:
        pytest.skip(f"Kvrocks is not on the path, and {KVROCKS} does not name it; conda-forge has it")
    port = {"6666": str(free_port())}
    folder = {"/var/lib/kvrocks": str(tmp_path / "store")}

    def start_kvrocks():
        process = terminal.start(f"{command.code.strip()} --bind 127.0.0.1 --pidfile {tmp_path / 'pid'}")
        until(lambda: is_listening(int(port["6666"])))
        return process

    with Page("kafka/scaling.md", "## Views on disk") as page:
        command = page.take("kvrocks --dir", {"kvrocks --dir": f"{program} --dir"} | port | folder)
        kvrocks = start_kvrocks()
        terminal.run(page.take("projections rebuild", port))
        assert_audit_passed(terminal.run(page.take("audit verify", port)))
        check_settings(page.take("REDIS_REWRITE"))

        kvrocks.terminate()
        kvrocks.wait()
        start_kvrocks()
        assert list(tmp_path.glob("store/db/LOG.old.*"))
        terminal.run(page.take("LOG.old", folder))
        assert not list(tmp_path.glob("store/db/LOG.old.*"))


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def find_standbys(ports):
    """Return the partitions that have a ready standby, according to the documented metric."""
    metrics = "".join(fetch(port, "/metrics") for port in ports)
    return set(re.findall(r'^mnemolog_standby_ready\{partition="(\d+)"\} 1', metrics, re.MULTILINE))


def test_documented_monitoring_standby_and_upgrade_steps_work(site, terminal, tmp_path, monkeypatch):
    """Upgrades to the same release. system/releases/test_rolling_upgrade.py covers upgrades from earlier ones."""
    with Page("kafka/operations.md") as page:
        page.take("HEALTH_PORT")  # The site fixture runs this block, and a separate test runs the next.
        page.take("kafka-consumer-groups.sh")
        page.take("scan_iter")  # test_stores_page.py runs these two.
        page.take("QdrantClient")
        page.take("--events")  # publishing/test_repair.py runs this.

        terminal.run(page.take("/health/ready", {"9090": str(site.worker_port)}))
        for command in ("outcomes tail", "projections rebuild"):
            terminal.run(page.take(command))
        check_settings(page.take("kafka-1"))

        port = free_port()
        second = terminal.start(f"MNEMOLOG_HEALTH_PORT={port} {page.take('second-sequencer').code}")
        assert page.take("max by").code.strip() in (ROOT / "deploy/prometheus/mnemolog.rules.yml").read_text()
        until(lambda: find_standbys([site.worker_port, port]) == {"0", "1"}, pause=0.5, timeout=240)

    with Page("kafka/upgrading.md") as page:
        (tmp_path / "kubectl").symlink_to(shutil.which("echo"))
        monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
        assert "projections drop-old" in terminal.run(page.take("rollout.sh", {"deploy/": f"{ROOT}/deploy/"}))

        terminal.run(page.take("topics create"))
        projector_port = {"9091": str(free_port())}
        terminal.start(page.take("new-projector", projector_port).code)
        terminal.run(page.take("9091/health/ready", projector_port))

        monkeypatch.setenv("OLD_PID", str(second.pid))
        terminal.run(page.take("new-sequencer", {"9093": str(free_port())}))
        assert second.wait() == 0
        terminal.run(page.take("drop-old"))

    assert site.memory.add("Hal writes after the upgrade.", user="hal").text == "Hal writes after the upgrade."
