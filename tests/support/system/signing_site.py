"""A deployment on Kafka in which one tenant must sign its commands."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from mnemolog.domain.values.records import FactRecord
from mnemolog.process.server_process import ServerProcess
from mnemolog.producers import Publisher
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.brokers import Kafka
from tests.support.killing.processes import TIMEOUT, Deployment, Node
from tests.support.redis_servers import RedisServer
from tests.support.signing import AUTHORITY
from tests.support.system.sequencers import everything
from tests.support.waiting import until

SIGNED = {"signed_tenants": "acme", "authorities": AUTHORITY.public, "authority_key": (b"a" * 32).hex()}


class SigningSite:
    """One worker with every role, and one gateway. Tenant `acme` must sign, and deletions have no grace period."""

    def __init__(self, kafka: Kafka, redis: RedisServer, folder: Path) -> None:
        deployment = Deployment(kafka, redis, folder, (), None, grace_days="0", **SIGNED)
        self.cluster, self.environment = deployment.cluster, deployment.environment
        self.worker = Node("all", folder / "worker", self.environment)
        self.worker.start()
        until(self.worker.has_share)
        (folder / "gateway").mkdir()
        self.gateway = ServerProcess(folder / "gateway" / "data", environment=self.environment)
        self.url = self.gateway.wait_ready(TIMEOUT).url

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run `mnemolog …` and return the completed process."""
        command = [sys.executable, "-m", "mnemolog.runtime.cli", *arguments]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)

    def operate(self, *arguments: str) -> Any:
        """Run `mnemolog …`, which must succeed, and return the JSON it prints."""
        done = self.run(*arguments, "--json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def facts(self) -> list[tuple[str, str, str]]:
        """Return the tenant, actor and type of each stored fact."""
        headers = [record.headers for record in asyncio.run(self._facts())]
        return [(one["tenant"], one["actor"], one["ce_type"]) for one in headers if "actor" in one]

    async def _facts(self) -> list[FactRecord]:
        log = KafkaLog(self.cluster)
        await log.start()
        try:
            return [one for p in range(self.cluster.partitions) for one in await everything(log, "facts", p)]
        finally:
            await log.close()

    def publisher(self, **options: Any) -> Publisher:
        """Return a publisher that writes directly to the topics."""
        return Publisher(self.cluster.servers, topic_prefix=self.cluster.prefix, inbox=False, **options)

    def stop(self) -> None:
        self.gateway.stop()
        self.worker.stop()
