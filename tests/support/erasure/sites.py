"""Deployments for the erasure scenarios (folder, server and Kafka), and the three ways to request an erasure."""

import asyncio
import json
import os
import sqlite3
import subprocess
import sys
import uuid
from contextlib import closing, contextmanager
from unittest.mock import patch

import httpx
import redis
from kafka import KafkaProducer

from mnemolog import Memory
from mnemolog.domain.codec import encode_command
from mnemolog.process.server_process import ServerProcess
from mnemolog.server.data_folder import FolderFiles
from mnemolog.server.operator import envelope_of
from tests.support.erasure import judge
from tests.support.killing.processes import Deployment, Node
from tests.support.path_names import repeat_name
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until

TENANT = "local"
_FORGET = """
import dataclasses, json, sys
from mnemolog import Memory
where, user, key = sys.argv[1:]
print(json.dumps(dataclasses.asdict(Memory(where).forget(user=user, idempotency_key=key))))
"""
_KILLER = """
import os
from mnemolog.service.erasure.hiding import RecordHider
hide = RecordHider.hide
async def hide_half(self, ctx, records):
    if os.path.exists(trigger := os.environ["KILL_IF"]):
        os.remove(trigger)
        records.owners.popitem()
        await hide(self, ctx, records)
        os.kill(os.getpid(), 9)
    return await hide(self, ctx, records)
RecordHider.hide = hide_half
"""


class FolderSite:
    """A folder without a server, where each step runs as a separate process."""

    def __init__(self, base):
        self.base, self.data = base, base / "data"
        self.where = str(self.data)
        (base / "sitecustomize.py").write_text(_KILLER)
        (base / "audit.key").write_text("11" * 32)
        self.kill_trigger = base / "kill"
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
        self.environment |= {"MNEMOLOG_MODEL": "hashing", "MNEMOLOG_USAGE": "queries", "MNEMOLOG_DATA": self.where}
        self.environment |= {"PYTHONPATH": str(base), "KILL_IF": str(self.kill_trigger)}

    def open(self):
        with patch.dict(os.environ, self.environment):
            return Memory(self.where)

    def run_python(self, *arguments):
        command = [sys.executable, *arguments]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False, timeout=120)

    def run(self, *arguments):
        return self.run_python("-m", "mnemolog.runtime.cli", *arguments)

    def forget(self, entry, user, key):
        if entry == "cli":
            ran = self.run("people", "erase", user, "--tenant", TENANT, "--idempotency-key", key, "--json")
        else:
            ran = self.run_python("-c", _FORGET, self.where, user, key)
        sys.stderr.write(ran.stderr)
        answer = json.loads(ran.stdout or "null")
        assert entry != "cli" or (ran.returncode == 0) == bool(answer and answer["done"])
        return answer

    def hold(self, user, *, held):
        assert self.run("people", "hold" if held else "release", user, "--tenant", TENANT).returncode == 0

    def publish(self, *commands):
        """Append commands without waiting for a sequencer."""
        log = FolderFiles(self.data).log()
        asyncio.run(log.append(0, [encode_command(envelope_of(TENANT, command)) for command in commands]))
        asyncio.run(log.close())

    def list_spaces(self, user):
        shown = self.run("people", "show", user, "--tenant", TENANT, "--json").stdout
        return [space["id"] for space in json.loads(shown)["spaces"]] if shown else []

    @contextmanager
    def lag(self, command):
        """Leave a command undecided, and yield whether erasures are blocked until the context exits."""
        self.publish(command)
        yield False

    def restart(self):
        pass

    def prove(self, erasure):
        return json.loads(self.run("audit", "prove-erasure", erasure, "--key", str(self.base / "audit.key")).stdout)

    def search(self, needles):
        return judge.search_files(self.data, needles)

    def read_blocks(self):
        with closing(sqlite3.connect(self.data / "mnemolog.db")) as database:
            return [value for (value,) in database.execute("SELECT value FROM view_blocks")]

    @contextmanager
    def leave_block(self, block):
        """Temporarily store an orphaned word block, which erasures do not remove."""
        with closing(sqlite3.connect(self.data / "mnemolog.db", isolation_level=None)) as database:
            database.execute("INSERT INTO view_blocks VALUES (-1, 'words', 0, 0, 0, ?)", [block])
            try:
                yield
            finally:
                database.execute('DELETE FROM view_blocks WHERE "index" = -1')

    def check_gone(self, erasure, needles):
        assert self.search(needles) == {}
        assert self.prove(erasure)["remains"] == []

    def stop(self):
        pass


class ServerSite(FolderSite):
    def start(self):
        self.server = ServerProcess(self.data, "--no-auth", environment=self.environment).wait_ready()
        self.where = self.server.url
        return self

    def request(self, method, path, **options):
        options["auth"] = repeat_name
        return httpx.request(method, self.where + path, trust_env=False, verify=False, timeout=90, **options)  # noqa: S501 -- plain HTTP

    def forget(self, entry, user, key):
        if entry != "http":
            return super().forget(entry, user, key)
        try:
            response = self.request("DELETE", f"/people/{user}", headers={"idempotency-key": key})
        except httpx.TransportError:
            return None
        if response.status_code == 504:
            return None
        assert {"mnemolog-position", "mnemolog-command"} <= response.raise_for_status().headers.keys()
        return response.json()

    def hold(self, user, *, held):
        self.request("PUT" if held else "DELETE", f"/people/{user}/hold", json={}).raise_for_status()

    def list_spaces(self, user):
        return [space["id"] for space in self.request("GET", f"/people/{user}").json().get("spaces", ())]

    def restart(self):
        self.server.kill()
        self.start()

    def prove(self, erasure):
        return self.request("GET", f"/audit/erasures/{erasure}/receipt").raise_for_status().json()

    def check_gone(self, erasure, needles):
        assert self.prove(erasure)["remains"] == []
        assert self.search(needles) == {}

    def stop(self):
        self.server.stop()


class KafkaSite(ServerSite):
    def __init__(self, base, kafka):
        super().__init__(base)
        self.redis = RedisServer()
        deployment = Deployment(kafka, self.redis, base, (), redis_rewrite="1", write_wait="5", session_seconds="60")
        self.cluster = deployment.cluster
        self.environment = deployment.environment | self.environment
        self.worker = Node("all", base / "worker", deployment.environment)
        self.worker.start()
        self.producer = KafkaProducer(bootstrap_servers=self.cluster.servers, acks="all")

    def publish(self, *commands):
        for command in commands:
            record = encode_command(envelope_of(TENANT, command))
            self.send("memory.commands", record.key, record.value, record.headers, self.find_partition(command))

    def send(self, topic, key, value, headers, partition):
        pairs = [(name, text.encode()) for name, text in headers.items()]
        self.producer.send(self.cluster.topic(topic), value, key.encode(), pairs, partition).get(30)

    def find_partition(self, command):
        return envelope_of(TENANT, command).slot % self.cluster.partitions

    @contextmanager
    def lag(self, command):
        """Block the sequencer with an open transaction, since it cannot read past one."""
        options = {"transactional_id": uuid.uuid4().hex, "transaction_timeout_ms": 600_000}
        with closing(KafkaProducer(bootstrap_servers=self.cluster.servers, **options)) as other:
            other.init_transactions()
            other.begin_transaction()
            other.send(self.cluster.topic("memory.commands"), b"{}", partition=self.find_partition(command)).get(30)
            self.publish(command)
            try:
                yield True
            finally:
                other.abort_transaction()

    def search(self, needles):
        stores = judge.search_redis(self.redis.url, needles) + judge.search_files(self.redis.folder, needles)
        return stores + judge.search_topics(self.cluster.servers, self.cluster.prefix, needles)

    def read_blocks(self):
        with redis.Redis.from_url(self.redis.url) as client:
            hashes = [client.hgetall(key) for key in client.scan_iter(_type="hash")]
        return [value for fields in hashes for field, value in fields.items() if b" words" in field]

    @contextmanager
    def leave_block(self, block):
        with redis.Redis.from_url(self.redis.url) as client:
            client.hset("left behind", "0 0 0 words", block)
            try:
                yield
            finally:
                client.delete("left behind")

    def check_gone(self, erasure, needles):
        """Wait until Redis is clean, and check that the receipt reports the data that Kafka retains for hours."""
        until(lambda: not judge.search_redis(self.redis.url, needles), 0.5)
        judge.check_receipt(self.prove(erasure), self.search(needles))

    def stop(self):
        self.producer.close()
        super().stop()
        self.worker.stop()
        self.redis.remove()
