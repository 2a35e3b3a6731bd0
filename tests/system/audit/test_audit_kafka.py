"""Auditing the distributed runtime on real servers: verifying, signing, and moving to a folder and back."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from aiokafka import AIOKafkaConsumer, TopicPartition
from kafka.admin import (
    ACL,
    ACLOperation,
    ACLPermissionType,
    KafkaAdminClient,
    NewTopic,
    ResourcePattern,
    ResourceType,
)
from kafka.errors import KafkaError

from mnemolog.audit import verifier
from mnemolog.audit.verification.stores import FoldedViews
from mnemolog.audit.verification.vectors import VectorCounts
from mnemolog.cli.audit import verify
from mnemolog.cli.main import main
from mnemolog.process.progress_bar import ProgressBar
from mnemolog.projections.redis_store import client as redis_wire
from mnemolog.settings.settings import Settings
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.brokers import Kafka
from tests.support.redis_servers import shared_redis
from tests.support.redis_stores import forged
from tests.support.system.audited_history import lived, projected, use

pytestmark = pytest.mark.system

PARTITIONS = 4


def ran(capsys: pytest.CaptureFixture[str], *arguments: str) -> tuple[int, str]:
    code = main(["audit", *arguments])
    return code, capsys.readouterr().out


@pytest.mark.timeout(600)
def test_log_still_verifies_after_being_signed_and_moved(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The log moves from Kafka to a folder to new topics, and always matches the original signed heads."""
    monkeypatch.chdir(tmp_path)
    first, second = kafka.topics(PARTITIONS), kafka.topics(PARTITIONS // 2)
    use(monkeypatch, first)
    erased = asyncio.run(lived(first, tmp_path / "state", owners=30))
    code, out = ran(capsys, "verify", "--jobs", "2")
    assert code == 0, out
    assert_audit_passed(out)
    assert "0 accepted without a command" in out, "on Kafka the commands of erased facts are still there"
    signer = ("--key", "audit.key", "--heads", "heads")
    assert ran(capsys, "sign", *signer)[0] == 0
    assert ran(capsys, "prove-erasure", erased, "--key", "audit.key", "--out", "receipt.json")[0] == 1
    left = json.loads(Path("receipt.json").read_bytes())["left"]
    assert (left["commands"], left["views"]) == (1, 0), "the command topic keeps the text for its time"
    with monkeypatch.context() as auditor:
        auditor.setenv("MNEMOLOG_REDIS", f"unix://{tmp_path}/absent")  # these commands must work without Redis
        assert "erased-fact" in ran(capsys, "show", erased)[1]
        assert ran(capsys, "replay", "--tenant", "acme", "--as-of", "2999-01-01")[0] == 0
        before, after = (len(ran(capsys, "usage", "--json")[1].splitlines()) for _ in range(2))
        assert (before, after) == (3, 4), "the receipt, the history and the past state; then the first look at these"
    heads = ("--heads", "heads", "--trust", str(verifier.read_heads(Path("heads"))[0]["key"]))
    assert ran(capsys, "export", "out")[0] == 0
    assert verifier.main(["export", "out", *heads]) == 0

    monkeypatch.setenv("MNEMOLOG_RUNTIME", "embedded")
    assert ran(capsys, "import", "out", "--data", "data")[0] == 0
    assert main(["clients", "create", "--tenant", "acme", "--data", "data"]) == 0
    assert ran(capsys, "verify", "--data", "data", *heads)[0] == 0
    assert ran(capsys, "export", "back", "--data", "data")[0] == 0

    use(monkeypatch, second)
    assert ran(capsys, "import", "back")[0] == 0
    asyncio.run(projected(second))
    code, out = ran(capsys, "verify", *heads)
    assert code == 0, out
    assert_audit_passed(out)
    assert ran(capsys, "sign", *signer)[0] == 0, "the heads go on, wherever the log lies"
    asyncio.run(lived(second, tmp_path / "state-2", owners=3))
    assert ran(capsys, "verify", *heads)[0] == 0


@pytest.mark.timeout(600)
def test_a_changed_row_in_redis_is_found(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    cluster = kafka.topics(PARTITIONS)
    use(monkeypatch, cluster)
    asyncio.run(lived(cluster, tmp_path / "state", owners=4))

    async def change() -> str:
        client = redis_wire.connect(shared_redis())
        (row, *_) = await client.keys(f"{cluster.prefix}mnemolog:v*:1:*:r:acme/memory/*")
        assert isinstance(row, bytes)
        await client.set(row, forged(await client.get(row), content="forged"))
        await client.aclose(close_connection_pool=True)
        return str(row.decode().rpartition("/")[2])

    changed = asyncio.run(change())
    code, out = ran(capsys, "verify")
    assert code == 1
    assert f"DIFFERS  row acme/memory/{changed} differs from the log in content" in out


def permit_reading_facts_only(cluster: Cluster) -> None:
    """Set ACLs that only allow reading and describing the fact topic."""

    def grant(who: str, operation: ACLOperation, topic: str) -> ACL:
        pattern = ResourcePattern(ResourceType.TOPIC, cluster.prefix + topic)
        return ACL(f"User:{who}", "*", operation, ACLPermissionType.ALLOW, pattern)

    rights = [grant("ANONYMOUS", one, "memory.facts") for one in (ACLOperation.READ, ACLOperation.DESCRIBE)]
    others = ("commands", "outcomes", "usage", "dead-letters")
    rights += [grant("nobody", ACLOperation.ALL, f"memory.{name}") for name in others]
    admin = KafkaAdminClient(bootstrap_servers=cluster.servers)
    try:
        if admin.create_acls(rights)["failed"]:
            pytest.skip("these servers take no access rules")
    except KafkaError as error:
        pytest.skip(f"these servers take no access rules: {error!r}")
    finally:
        admin.close()


async def witnessed(cluster: Cluster, topic: str) -> list[bytes]:
    """Return the values in a single-partition topic."""
    consumer = AIOKafkaConsumer(bootstrap_servers=cluster.servers, auto_offset_reset="earliest")
    await consumer.start()
    consumer.assign([where := TopicPartition(topic, 0)])
    end = (await consumer.end_offsets([where]))[where]
    found: list[bytes] = []
    while await consumer.position(where) < end:
        found += [record.value for some in (await consumer.getmany(timeout_ms=1_000)).values() for record in some]
    await consumer.stop()
    return found


@pytest.mark.timeout(600)
def test_an_auditor_needs_only_read_access_to_sign(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The signed heads are written to a separate topic outside the deployment."""
    monkeypatch.chdir(tmp_path)
    cluster = kafka.topics(PARTITIONS)
    witness = f"{cluster.prefix}witness"
    use(monkeypatch, cluster)
    asyncio.run(lived(cluster, tmp_path / "state", owners=2))
    admin = KafkaAdminClient(bootstrap_servers=cluster.servers)
    admin.create_topics([NewTopic(witness, 1, 1)])
    admin.close()
    permit_reading_facts_only(cluster)
    for _ in range(2):
        place = ("--also", f"kafka://{cluster.servers}/{witness}")
        assert ran(capsys, "sign", "--key", "audit.key", "--heads", "heads", *place)[0] == 0
    heads = verifier.read_heads(Path("heads"))
    verifier.check_heads(heads, heads[0]["key"])
    assert [json.loads(value) for value in asyncio.run(witnessed(cluster, witness))] == heads
    assert main(["clients", "create", "--tenant", "acme"]) != 0, "the rules hold: no command can be written"


def test_the_main_process_folds_no_facts_and_still_gets_every_memory(kafka, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    cluster = kafka.topics(2)
    use(monkeypatch, cluster)
    asyncio.run(lived(cluster, tmp_path / "state", owners=8))
    compared, steps = [], set()

    async def compare_vectors(_log, _index, memories, *_):
        compared.append({number: (dict(one.wanted), dict(one.gone)) for number, one in memories.items()})
        return VectorCounts(0, 0)

    monkeypatch.setattr(type(verify.deployment(Settings(runtime="kafka"))), "vectors", lambda _: AsyncMock())
    monkeypatch.setattr(verify, "compare_vectors", compare_vectors)
    assert ran(capsys, "verify", "--jobs", "1")[0] == 0

    monkeypatch.delattr(FoldedViews, "take")  # Other processes import their own copy.
    monkeypatch.setattr(ProgressBar, "update", lambda _, step, *__: steps.add(step))
    assert ran(capsys, "verify", "--jobs", "2")[0] == 0
    assert compared[0] == compared[1]
    assert any(wanted for wanted, _ in compared[1].values())
    assert steps >= {"partitions", "partition 0", "derive partition 1", "compare partition 1"}
