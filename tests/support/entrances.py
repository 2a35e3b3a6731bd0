"""The entry points for a CloudEvent. `send` waits until events are readable, and returns errors and warnings."""

import json
from contextlib import closing
from typing import NamedTuple

import httpx
from kafka import KafkaProducer

from mnemolog import MemoryEvent, Publisher
from mnemolog.cli.main import main

STRUCTURED = {"content-type": "application/cloudevents+json"}
SOURCE = "agent/shop"


class Message(NamedTuple):
    """An event on the wire."""

    headers: dict[str, str]
    body: bytes


def encode_structured(event):
    return Message(STRUCTURED, json.dumps(event, ensure_ascii=False).encode())


class Entrance:
    """Base class for an entry point. `binding` is the CloudEvents protocol binding that it accepts."""

    binding = "http"

    def __init__(self, site, request):
        self.site = site
        self.fixture = request.getfixturevalue

    def run(self, *arguments):
        main([*map(str, arguments)])
        return "".join(self.fixture("capsys").readouterr())


class Http(Entrance):
    def send(self, messages):
        log = self.fixture("caplog")
        log.clear()
        errors = ""
        for headers, body in messages:
            # Node and Python's `http.client` write headers in Latin-1.
            encoded = {name: text.encode("latin-1") for name, text in (headers | {"prefer": "wait"}).items()}
            response = self.site.http.post("/commands", headers=encoded, content=body)
            errors += "" if response.status_code == httpx.codes.OK else response.text
        return errors + log.text


class Batch(Http):
    def send(self, messages):
        body = b"[%s]" % b",".join(message.body for message in messages)
        return super().send([Message({"content-type": "application/cloudevents-batch+json"}, body)])


class File(Entrance):
    def send(self, messages):
        file = self.fixture("tmp_path") / "events.jsonl"
        file.write_bytes(b"\n".join(message.body for message in messages))
        return self.run("publish", file, "--to", self.site.url, "--tenant", self.site.tenant)


class Inbox(Entrance):
    binding = "kafka"

    def send(self, messages):
        cluster = self.site.cluster
        log_start = len(self.site.log.read_text())
        with closing(KafkaProducer(bootstrap_servers=cluster.servers)) as producer:
            places = []
            for headers, body in messages:
                encoded = [(name, text.encode()) for name, text in headers.items()]
                record = producer.send(cluster.topic("memory.inbox"), body, b"user", encoded).get(60)
                places.append(f"memory.inbox@0@{record.offset}")

        # With a single partition, this final event is applied after all the others.
        with Publisher(cluster.servers, tenant="acme", actor=SOURCE, topic_prefix=cluster.prefix, inbox=True) as last:
            receipt = last.publish(MemoryEvent(user="last", text="Done."))
            last.outcome(receipt, 120)
            self.site.memory.wait_visible(receipt)

        self.fixture("monkeypatch").setenv("MNEMOLOG_TOPIC_PREFIX", cluster.prefix)
        letters = self.run("topics", "dead-letters", "--kafka", cluster.servers, "--partitions", 1).splitlines()
        errors = "".join(letter for letter in letters if letter.split()[1] in places)
        return errors + self.site.log.read_text()[log_start:]
