"""Run the manual's programs that inspect Redis and Qdrant. A stand-in replaces the Qdrant of `make stack`."""

import os
import subprocess
import sys
from contextlib import ExitStack

import pytest

from deploy.stack.__main__ import start_qdrant
from mnemolog import Publisher
from tests.support import qdrant_front
from tests.support.examples import fill_in, read_programs
from tests.support.system.gateways import surround
from tests.support.waiting import until

pytestmark = pytest.mark.system
QDRANT = f"""#!/bin/sh
exec "{sys.executable}" "{qdrant_front.__file__}" "$QDRANT__SERVICE__HTTP_PORT" "$QDRANT__STORAGE__STORAGE_PATH"
"""


def run_program(code):
    return subprocess.run([sys.executable, "-c", code], stdout=subprocess.PIPE, text=True, check=False).stdout


def test_a_memory_is_found_with_each_stores_own_client(kafka, redis, tmp_path, monkeypatch):
    cluster = kafka.topics(1)
    surround(monkeypatch, cluster, redis.url)
    (tmp_path / "qdrant").write_text(QDRANT)
    (tmp_path / "qdrant").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("MNEMOLOG_QDRANT", "")
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    in_redis, in_qdrant = read_programs("kafka/operations.md")
    in_redis = fill_in(in_redis, {'"*:r:': f'"{cluster.prefix}*:r:'})
    in_qdrant = fill_in(in_qdrant, {"mnemolog-memories": f"{cluster.prefix}mnemolog-memories"})

    with ExitStack() as stopping:
        start_qdrant(tmp_path / "vectors", stopping)
        command = [sys.executable, "-m", "mnemolog.runtime.cli", "worker", "all", "--data", tmp_path / "worker"]
        stopping.callback(stopping.enter_context(subprocess.Popen(command)).terminate)

        with Publisher(
            cluster.servers, tenant="acme", actor="agent/shop", topic_prefix=cluster.prefix, inbox=False
        ) as publisher:
            receipt = publisher.publish("memories.add.v1", {"user": "ann", "text": "Likes tea."})
            (fact,) = publisher.outcome(receipt, timeout=240).result.facts

        assert until(lambda: run_program(in_qdrant), pause=1, timeout=120) == f"memory {fact.subject}\n"
        fields = until(lambda: run_program(in_redis), pause=1).splitlines()
        assert {'b\t"assistant"', 'c\t"ann"', 'f\t"Likes tea."', f"h\t{fact.time}"} <= set(fields)
