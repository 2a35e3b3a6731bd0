"""One set of erasure scenarios, through the client, HTTP and the command line, on a folder, a server and Kafka."""

import asyncio
import json
import uuid

import numpy as np
import pytest
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from mnemolog.audit import verifier
from mnemolog.client import Conflict
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.times import from_text
from mnemolog.domain.values.topics import TOPICS
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.projections.messages.vectors import cut_for_model
from mnemolog.server.operator import envelope_of
from mnemolog.workers.inbox.offsets import wait_forwarded
from tests.support import sample_commands
from tests.support.erasure import judge
from tests.support.erasure.sites import TENANT, FolderSite, KafkaSite, ServerSite
from tests.support.killing.processes import Node
from tests.support.waiting import until

pytestmark = pytest.mark.system
WAYS = [(site, entry) for site in ("folder", "server", "kafka") for entry in ("client", "http", "cli")]
WAYS.remove(("folder", "http"))
every_way = pytest.mark.parametrize(("site", "entry"), WAYS, indirect=["site"])
AGENTS = ("assistant", "planner", "coach")


@pytest.fixture(scope="module")
def sites():
    started = {}
    yield started
    for site in started.values():
        site.stop()


@pytest.fixture
def site(request, sites, tmp_path_factory):
    if request.param not in sites:
        base = tmp_path_factory.mktemp(request.param)
        sites[request.param] = {
            "folder": lambda: FolderSite(base),
            "server": lambda: ServerSite(base).start(),
            "kafka": lambda: KafkaSite(base, request.getfixturevalue("kafka")).start(),
        }[request.param]()
    return sites[request.param]


class Person:
    """A user with every kind of data, all of which contains `secret`."""

    def __init__(self, site):
        self.site, self.name, self.secret = site, f"person{uuid.uuid4().hex[:10]}", f"secret{uuid.uuid4().hex[:10]}"
        self.texts, self.all = [self.secret.encode()], [self.secret.encode(), self.name.encode()]
        with site.open() as memory:
            for agent in AGENTS:
                memory.add(f"{self.secret} of {agent}", user=self.name, agent=agent, key="note")
            memory.retire(memory.add(f"{self.secret} retired", user=self.name, agent="historian").id)
            for name in (self.secret, "chat"):
                message = memory.conversation(name, user=self.name).add("user", f"{self.secret} said")
            site.publish(
                sample_commands.learn([message.id], f"{self.secret} learned", agent=AGENTS[0], invoker=self.name)
            )
            until(lambda: len(memory.list(user=self.name)) == 4)
            assert memory.context(f"{self.secret} said", user=self.name)
            (vector,) = HashingEmbedder().embed([cut_for_model({"role": "USER", "content": message.text})])
            self.message_vector = np.asarray(vector, "<f4" if isinstance(site, KafkaSite) else "<f2").tobytes()
            self.all.append(self.message_vector)
            memory.conversation(self.secret, user=self.name).delete()
            chat = memory.conversation("chat", user=self.name)
            chat.add_many([{"role": "user", "text": f"Day {number}"} for number in range(70)])
            chat.add("user", "Now there are enough for a block.")
            assert memory.search_messages("day", user=self.name)
            with pytest.raises(Conflict):
                memory.add(f"{self.secret} refused", user=self.name, key="note", expected=7)
            assert memory.search(f"{self.secret} asked", user=self.name)

    def come_back(self):
        with self.site.open() as memory:
            for agent in AGENTS:
                memory.add("new", user=self.name, agent=agent, key="note")

    def read(self):
        with self.site.open() as memory:
            return [entry.text for entry in memory.list(user=self.name)]


@every_way
def test_guarantee_7_a_person_is_erased_and_a_retry_spares_newer_data(site, entry):
    ann = Person(site)
    assert site.search(ann.texts)
    until(lambda: judge.search_files(site.data, [ann.message_vector]))  # On Kafka, the gateway's local index.
    if entry == "http":
        page = site.request("GET", f"/people/{ann.name}/export", headers={"accept": "text/plain"}).text
        assert [what for what in ("learned", "retired", "said", "asked") if f"{ann.secret} {what}" not in page] == []
    first = site.forget(entry, ann.name, "key")
    assert (first["done"], ann.read()) == (True, [])
    if entry == "cli" and not isinstance(site, KafkaSite):
        assert site.search(ann.all) == {}, "when the command has ended, also beside a server"
    site.check_gone(first["id"], ann.all)
    until(lambda: not judge.search_files(site.data, [ann.message_vector]), 0.5)
    ann.come_back()
    assert site.forget(entry, ann.name, "key") == first
    assert ann.read() == ["new"] * 3


@every_way
def test_guarantee_7_a_killed_erasure_resumes_and_spares_newer_data(site, entry):
    ann = Person(site)
    site.kill_trigger.touch()
    # If a server owns the folder, it runs the command and is killed. The CLI then finishes the erasure itself.
    as_guest = entry == "cli" and type(site) is ServerSite
    assert (site.forget(entry, ann.name, "key") is not None) == as_guest
    assert not site.kill_trigger.exists()
    if entry != "cli" or as_guest:
        site.restart()
    with site.open() as memory:
        for agent in AGENTS:
            memory.add("new", user=ann.name, agent=agent)
    until(lambda: ann.read() == ["new"] * 3, 0.5)
    site.check_gone(site.forget(entry, ann.name, "key")["id"], ann.texts)
    assert ann.read() == ["new"] * 3


@every_way
def test_guarantee_7_an_erasure_covers_earlier_commands_however_late_they_are_decided(site, entry):
    ann = Person(site)
    agent = next(one for one in map(str, range(99)) if (slot_of(TENANT, one, ann.name) - slot_of(TENANT)) % 4)
    with site.lag(sample_commands.add_memory(f"{ann.secret} late", agent=agent, invoker=ann.name)) as blocked:
        assert (site.forget(entry, ann.name, "key") is None) == blocked
        site.publish(sample_commands.add_memory("new", agent=agent, invoker=ann.name))
    until(lambda: ann.read() == ["new"], 0.5)
    site.check_gone(site.forget(entry, ann.name, "key")["id"], ann.texts)
    assert ann.read() == ["new"]


@every_way
def test_guarantee_7_held_data_is_reported_and_erased_after_the_release(site, entry):
    ann, bob = Person(site), f"held{uuid.uuid4().hex[:10]}"
    site.publish(sample_commands.create_space(ann.name, description=ann.secret, deduplication_key="diary"))
    until(lambda: site.list_spaces(ann.name))
    site.publish(sample_commands.create_session(site.list_spaces(ann.name)[0], ann.name, participants=[bob]))
    with site.open() as memory:
        until(lambda: memory.people(prefix=bob))
    site.hold(bob, held=True)
    first = site.forget(entry, ann.name, "key")
    assert (first["done"], first["held"], first["left"]["spaces"]) == (False, [bob], 1)
    assert site.list_spaces(ann.name)
    if entry == "http":
        assert site.request("GET", f"/audit/erasures/{first['id']}").json()["reason"] == "hold"
        assert site.request("GET", f"/audit/erasures/{first['id']}/receipt").status_code == 404
    ann.come_back()
    site.hold(bob, held=False)
    site.check_gone(first["id"], ann.texts)
    assert ann.read() == ["new"] * 3


@pytest.mark.parametrize("site", ["folder", "server", "kafka"], indirect=True)
def test_guarantee_7_a_hold_protects_a_new_agents_data_and_the_log_still_verifies(site):
    ann = Person(site)
    site.hold(ann.name, held=True)
    agents = [f"newcomer{number}" for number in range(6)]
    for agent in agents:
        owner = {"agent": agent, "invoker": ann.name}
        site.publish(
            sample_commands.add_memory("kept", **owner),
            sample_commands.erase_owner(**owner),
            sample_commands.add_memory("too", **owner),
        )
    with site.open() as memory:
        for agent in agents:
            until(lambda agent=agent: "too" in [entry.text for entry in memory.list(user=ann.name, agent=agent)])
            entries = memory.list(user=ann.name, agent=agent)
            assert len(entries) == 2
            with pytest.raises(Conflict, match="legal hold"):
                memory.delete(entries[0].id)
        site.hold(ann.name, held=False)
        memory.delete(entries[1].id)
    verified = site.run("audit", "verify")
    assert verified.returncode == 0, verified.stdout + verified.stderr
    assert site.forget("client", ann.name, "after the hold")["done"]


@pytest.mark.parametrize(("site", "entry"), [way for way in WAYS if way[1] != "client"], indirect=["site"])
def test_guarantee_7_erasing_a_tenant_spares_held_people(site, entry):
    held, other = sorted([Person(site), Person(site)], key=lambda person: person.name)
    site.hold(held.name, held=True)
    answer = {"reason": "time"}
    while answer["reason"] == "time":
        if entry == "cli":
            answer = json.loads(site.run("erase", "tenant", TENANT, "--json").stdout)
        else:
            answer = site.request("POST", "/v1/admin/erasures", json={"kind": "tenant"}).json()
    assert (answer["reason"], answer["held"]) == ("hold", [held.name])
    assert (len(held.read()), other.read()) == (4, [])
    site.hold(held.name, held=False)


@pytest.mark.parametrize("site", ["folder", "kafka"], indirect=True)
def test_guarantee_7_the_leftover_check_finds_an_erased_word_in_a_stale_block(site):
    ann = Person(site)
    (block,) = until(lambda: [block for block in site.read_blocks() if judge.count(ann.texts, block)])
    assert ann.secret.encode() not in block, "a block has the word only as a number"
    erasure = site.forget("client", ann.name, "key")["id"]
    site.check_gone(erasure, ann.texts)
    receipt = site.prove(erasure)
    with site.leave_block(block), pytest.raises(AssertionError, match=r"mnemolog\.db|Redis"):
        judge.check_receipt(receipt, site.search(ann.texts))


@pytest.fixture
def own_kafka(kafka, tmp_path):
    site = KafkaSite(tmp_path, kafka).start()
    yield site
    site.stop()


def alter_topic(site, name, **settings):
    (topic,) = [topic for topic in TOPICS if topic.name == name]
    configs = {**topic.advised, **topic.settings} | {
        key.replace("_", "."): str(value) for key, value in settings.items()
    }

    async def alter():
        admin = site.cluster.admin()
        await admin.start()
        await admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, site.cluster.topic(name), configs)])
        await admin.close()

    asyncio.run(alter())


def test_guarantee_7_receipt_is_valid_only_once_no_topic_contains_the_users_data(own_kafka):
    site, ann = own_kafka, Person(own_kafka)
    record = encode_command(
        envelope_of(TENANT, sample_commands.add_memory(ann.secret, agent="publisher", invoker=ann.name))
    )
    site.send("memory.commands", ann.name, record.value, record.headers, 0)
    until(lambda: any(at[0] == "memory.usage" for at in site.search(ann.all)), 1)
    event = {"specversion": "1.0", "id": "1", "source": "test", "type": record.headers["ce_type"]}
    event |= {"tenant": TENANT, "actor": "agent/test", "data": json.loads(record.value)}
    site.send("memory.inbox", ann.name, json.dumps(event).encode(), {}, 1)
    asyncio.run(wait_forwarded(site.cluster, 90))  # Otherwise, the erasure might finish after the response.
    erased = site.forget("http", ann.name, "key")
    assert erased["erased"]["agents"] == 5, "with the one that used the inbox"

    def inspect():
        receipt, found = site.prove(erased["id"]), site.search(ann.all)
        judge.check_receipt(receipt, found)
        return receipt, {at for at in found if isinstance(at, tuple)}

    def append_everywhere():
        """Write to every partition, because Kafka only compacts a partition after an append."""
        for partition in range(4):
            user = next(one for one in map(str, range(99)) if slot_of(TENANT, "a", one) % 4 == partition)
            site.publish(sample_commands.add_memory("tick", agent="a", invoker=user))
            site.send("memory.usage", "mark", b"{}", {}, partition)

    alter_topic(site, "memory.commands", retention_ms=86_400_000)
    assert site.run("topics", "check").returncode == 0
    receipt, found = inspect()
    assert {topic for topic, _ in found} == {"memory.commands", "memory.facts", "memory.inbox", "memory.usage"}
    (commands,) = [one for one in receipt["remains"] if one["place"] == "commands"]
    assert round((from_text(commands["until"]) - from_text(receipt["created"])) / 3.6e9) == 24 + 6

    expiring = Node("retention", site.base / "expiring", site.environment | {"MNEMOLOG_COMMAND_HOURS": "0.0005"})
    site.worker.freeze()
    site.publish(sample_commands.add_memory("undecided", invoker="bob"))
    expiring.start()
    try:
        until(lambda: {at[0] for at in site.search(ann.texts)}.isdisjoint({"memory.commands", "memory.inbox"}), 1)
        site.worker.wake()
        soon = {"segment_ms": 1_000, "min_compaction_lag_ms": 0, "max_compaction_lag_ms": 1_000}
        alter_topic(site, "memory.facts", **soon)
        until(lambda: append_everywhere() or "usage" in inspect()[0]["left"], 1)
        alter_topic(site, "memory.usage", **soon)
        until(lambda: append_everywhere() or not inspect()[0]["remains"], 1)
    finally:
        site.worker.wake()
        expiring.stop()
    receipt, _ = inspect()
    assert "nothing is left" in verifier.check_receipt(receipt, receipt["key"], [])
    with site.open() as memory:
        assert [entry.text for entry in memory.list(user="bob")] == ["undecided"]
