"""A tenant that requires signatures accepts only signed and internal commands, on real Kafka and processes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from mnemolog import MemoryEvent
from mnemolog.domain.values.outcomes import Accepted, Outcome, Reason, Rejected
from mnemolog.producers import NotAllowed, Publisher
from mnemolog.producers.signing import KeyFile, renewed
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.brokers import Kafka
from tests.support.killing.processes import TIMEOUT
from tests.support.redis_servers import RedisServer
from tests.support.system.signing_site import SigningSite
from tests.support.waiting import until

pytestmark = pytest.mark.system

MEMORY = MemoryEvent(agent="a", user="i", text="likes tea")


@pytest.fixture
def whole(kafka: Kafka, redis: RedisServer, tmp_path: Path) -> Iterator[SigningSite]:
    found = SigningSite(kafka, redis, tmp_path)
    yield found
    found.stop()


def remembered(agent: Publisher) -> Outcome:
    return agent.outcome(agent.publish(MEMORY), TIMEOUT)


def test_guarantee_8_a_tenant_that_requires_signatures_rejects_unsigned_records(
    whole: SigningSite, tmp_path: Path
) -> None:
    """The gateway, retention and operator can still write, and the audit passes."""
    file = tmp_path / "key.json"
    made = whole.operate("keys", "create", "--tenant", "acme", "--actor", "agent/planner", "--to", whole.url)
    file.write_text(json.dumps(made))
    with whole.publisher(signing=file) as agent:
        assert isinstance(remembered(agent).result, Accepted)
    with whole.publisher(tenant="acme", actor="agent/planner") as unsigned:
        result = remembered(unsigned).result
        assert isinstance(result, Rejected)
        assert result.reason is Reason.UNSIGNED
        assert "must be signed" in result.detail
    with whole.publisher(tenant="free", actor="agent/x") as free:
        assert isinstance(remembered(free).result, Accepted)

    token = whole.operate("tokens", "create", "--tenant", "acme", "--user", "ann")["token"]
    with httpx.Client(base_url=whole.url, headers={"Authorization": f"Token {token}"}, trust_env=False) as face:
        opened = face.post("/api/v2/memory/new/", json={"description": "plans"})
        assert opened.status_code == 201, opened.text
        space = opened.json()["memorySpaceId"]
        assert face.delete(f"/api/v2/memory/{space}/").status_code == 204
    until(lambda: ("acme", "worker/retention", "space.erased.v1") in whole.facts())

    whole.operate("keys", "revoke", made["id"])
    with pytest.raises(NotAllowed, match="revoked"):
        renewed(KeyFile.read(file))
    facts = whole.facts()
    assert [actor for tenant, actor, kind in facts if (tenant, kind) == ("acme", "memory.memory-added.v1")] == [
        "agent/planner"
    ]
    actors = {actor.partition("/")[0] for tenant, actor, _ in facts if tenant == "acme"}
    assert actors >= {"agent", "operator", "token", "worker"}
    said = whole.run("audit", "verify", "--runtime", "kafka")
    assert said.returncode == 0, said.stdout + said.stderr
    assert_audit_passed(said.stdout)


def test_only_the_key_holder_can_renew_a_grant(whole: SigningSite, tmp_path: Path) -> None:
    """The publisher renews the grant automatically over HTTP, and saves it to the key file."""
    file = tmp_path / "key.json"
    made = whole.operate("keys", "create", "--tenant", "acme", "--actor", "agent/planner", "--to", whole.url)
    file.write_text(json.dumps(made))
    done = whole.run("keys", "renew", str(file))
    assert (done.returncode, done.stderr) == (0, ""), done
    after = json.loads(file.read_text())
    assert json.loads(after["grant"])["ends"] > json.loads(made["grant"])["ends"]
    assert {**after, "grant": ""} == {**made, "grant": ""}
    with whole.publisher(signing=file) as agent:
        assert isinstance(remembered(agent).result, Accepted)
    with pytest.raises(NotAllowed, match="has not signed this request"):
        renewed(KeyFile({**made, "key": (b"x" * 32).hex()}))
