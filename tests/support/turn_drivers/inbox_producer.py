"""The turns of `publishing.py`, sent to Kafka's inbox by a bare producer with its default settings."""

import json
import uuid
from contextlib import closing

from kafka import KafkaProducer

from tests.support.turn_drivers import publishing


class InboxProducerDriver(publishing.PublishingDriver):
    fixtures = ("deployment",)

    def __init__(self, memory, folder, script, deployment):
        self._deployment = deployment
        self._tenant = uuid.uuid4().hex
        super().__init__(memory, folder, script)

    def _connect(self):
        producer = KafkaProducer(bootstrap_servers=self._deployment.cluster.servers)
        self._producer = self._stack.enter_context(closing(producer))

        roles = ("--role", "program", "--role", "admin", "--role", "auditor")
        made = self._deployment.run("tokens", "create", "--tenant", self._tenant, *roles, "--json")
        return f"http://127.0.0.1:{self._deployment.gateway.port}", json.loads(made)["token"]

    def _send(self, event):
        value = json.dumps(event | {"tenant": self._tenant}).encode()
        self._producer.send(self._deployment.cluster.topic("memory.inbox"), value, self.user.encode())
