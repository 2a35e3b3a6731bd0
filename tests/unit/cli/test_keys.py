"""`mnemolog keys`, and the service's own commands in a folder whose tenant requires signatures."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from mnemolog.cli.main import main
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.integrity.signatures import (
    OWN_KEY,
    SigningKey,
    find_signature_flaw,
    is_limited_key,
    proof_of,
    read_grant,
)
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import SECOND, from_text
from mnemolog.process.clock import now
from mnemolog.producers.signing import KeyFile
from mnemolog.server.command_signing import Signatory
from mnemolog.settings.settings import BadConfiguration, Settings
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.command_line import Run, bring, facts, made
from tests.support.given import NOON
from tests.support.sample_commands import add_memory, delete_memory
from tests.support.signing import AUTHORITY, OTHER_AUTHORITY

pytestmark = pytest.mark.unit

SEED = (b"a" * 32).hex()
DAY = 86_400_000_000


@pytest.fixture
def signed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Require signatures for the tenant acme."""
    monkeypatch.setenv("MNEMOLOG_AUTHORITIES", AUTHORITY.public)
    monkeypatch.setenv("MNEMOLOG_AUTHORITY_KEY", SEED)
    monkeypatch.setenv("MNEMOLOG_SIGNED_TENANTS", "acme")


def key(run: Run, tenant: str = "acme", actor: str = "agent/a", *options: str) -> dict[str, Any]:
    return made(run("keys", "create", "--tenant", tenant, "--actor", actor, "--json", *options))


def published(run: Run, folder: Path, content: str, *options: str) -> dict[str, int]:
    """Publish one memory for acme; return the report."""
    file = folder / f"{content}.jsonl"
    target = {"agent": "a", "invoker": "i"}
    file.write_text(json.dumps({"type": "memory.add-memory.v1", "target": target, "parts": [{"content": content}]}))
    said = run("publish", str(file), "--tenant", "acme", "--json", *options)
    report: dict[str, int] = json.loads(said.out)
    return report


def test_a_new_authority_key_is_printed_and_not_stored(
    run: Run, data: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["keys", "authority"]) == 0
    lines = dict(line.split("=") for line in capsys.readouterr().out.splitlines())
    assert lines["MNEMOLOG_AUTHORITIES"] == SigningKey(bytes.fromhex(lines["MNEMOLOG_AUTHORITY_KEY"])).public
    assert not data.exists()
    assert run("keys", "create", "--tenant", "acme", "--actor", "agent/a").code == 2, "there is none in force"


@pytest.mark.usefixtures("signed")
def test_a_key_is_printed_once_with_an_expiring_grant(run: Run, data: Path) -> None:
    before = now()
    one = key(run, "acme", "agent/a", "--to", "http://m:1")
    assert one.keys() == {"id", "tenant", "actor", "key", "grant", "url"}
    grant = read_grant(one["grant"])
    assert grant is not None
    public = KeyFile(one).key.public
    assert grant[:5] == (AUTHORITY.public, "acme", "agent/a", one["id"], public)
    assert before + DAY <= from_text(grant.ends) <= now() + DAY
    stored = b"".join(path.read_bytes() for path in data.iterdir())
    assert one["key"].encode() not in stored
    (row,) = json.loads(run("keys", "list", "--json").out)
    assert (row["id"], row["tenant"], row["actor"], row["public_key"]) == (one["id"], "acme", "agent/a", public)
    assert "actor=agent/a" in run("keys", "list").out
    assert made(run("keys", "revoke", one["id"], "--json")) == {"revoked": one["id"], "tenant": "acme"}
    assert run("keys", "list").out == "none yet\n"
    assert [f.headers["ce_type"] for f in facts(data)] == ["access.key-created.v1", "access.key-revoked.v1"]


@pytest.mark.usefixtures("signed")
def test_no_key_is_created_for_an_internal_actor(run: Run) -> None:
    said = run("keys", "create", "--tenant", "acme", "--actor", "operator/cli")
    assert (said.code, said.out) == (1, "")
    assert "operator/" in said.err


@pytest.mark.usefixtures("signed")
def test_guarantee_8_a_tenant_that_requires_signatures_accepts_only_signed_commands(
    run: Run, data: Path, tmp_path: Path
) -> None:
    assert published(run, tmp_path, "one")["accepted"] == 1, "the operator signs by the settings"
    file = tmp_path / "key.json"
    file.write_text(json.dumps(key(run)))
    assert published(run, tmp_path, "two", "--signing", str(file))["accepted"] == 1
    bring(data, add_memory("unsigned"))
    assert run("erase", "owner", "--tenant", "acme", "a", "i").code == 0
    assert published(run, tmp_path, "three", "--signing", str(file))["accepted"] == 1
    policy = tmp_path / "policy.jsonl"
    policy.write_text('{"type": "policy.set-retention.v1", "target": {}, "parts": [{"memory_days": 0}]}')
    assert run("publish", str(policy), "--tenant", "acme").code == 0
    assert run("retention", "sweep").out == "acme: 1 memory deleted\n"
    assert run("tokens", "create", "--tenant", "other", "--user", "ann").code == 0, "who must not sign does not notice"
    shown = [json.loads(line) for line in run("outcomes", "tail", "--json").out.splitlines()]
    assert [one["reason"] for one in shown if one["status"] == "rejected"] == [Reason.UNSIGNED]
    actors = {fact.headers.get("actor") for fact in facts(data) if fact.value is not None}
    assert {"operator/publish", "operator/cli", "worker/eraser", "worker/retention"} <= actors
    said = run("audit", "verify")
    assert said.code == 0, said
    assert_audit_passed(said.out)


def test_an_audit_applies_the_former_list_of_signing_tenants(
    run: Run, data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    """Commands accepted before signing was required still verify.

    Rejected commands are checked under the former rules.
    """
    bring(data, add_memory("before"))
    assert run("tokens", "create", "--tenant", "acme", "--user", "ann").code == 0
    before = facts(data)[0].headers["ce_subject"]
    request.getfixturevalue("signed")
    bring(data, delete_memory(before))  # a refused command with a text would not be kept
    assert published(run, tmp_path, "signed")["accepted"] == 1
    said = json.loads(run("audit", "verify", "--json").out)
    assert (said["differences"], said["folded"]) == (0, 0), said
    former = tmp_path / "former.jsonl"
    former.write_text(run("config", "rules").out)
    monkeypatch.setenv("MNEMOLOG_SIGNED_TENANTS", "nobody")
    bring(data, add_memory("free again"))
    assert run("tokens", "create", "--tenant", "acme", "--user", "bob").code == 0
    assert "is missing and was not erased" in run("audit", "verify").out
    monkeypatch.setenv("MNEMOLOG_FORMER_RULES", str(former))
    assert_audit_passed(run("audit", "verify").out)
    former.write_text('{"signers": "acme"}')
    said_of_file = run("audit", "verify")
    assert said_of_file.code == 2
    assert "signers has the wrong type" in said_of_file.err


@pytest.mark.usefixtures("signed")
def test_a_key_can_sign_only_for_its_own_tenant(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "key.json"
    file.write_text(json.dumps(key(run, "other")))
    said = run("publish", str(file), "--tenant", "acme", "--signing", str(file), "--json")
    assert "can only sign for" in said.err


def test_write_commands_fail_with_a_clear_error_without_the_authority_key(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MNEMOLOG_AUTHORITIES", AUTHORITY.public)
    monkeypatch.setenv("MNEMOLOG_SIGNED_TENANTS", "*")
    for command in (("serve", "--port", "0"), ("tokens", "create", "--tenant", "acme", "--user", "ann")):
        said = run(*command)
        assert said.code == 2
        assert "MNEMOLOG_AUTHORITY_KEY is not set" in said.err
    assert run("tokens", "list").code == 0
    assert "MNEMOLOG_AUTHORITY_KEY is not set" in run("config", "check").out


def test_a_process_signs_its_own_grants_and_renews_them_halfway_to_expiry() -> None:
    """There is one grant per tenant and actor. Tenants that need no signatures get none."""
    clock = [NOON]
    settings = Settings(signed_tenants="acme", authorities=AUTHORITY.public, authority_key=SEED, grant_hours=2)
    signatory = Signatory(settings, lambda: clock[0])
    grants = []
    for minutes in (0, 59, 60, 119, 300):
        clock[0] = NOON + minutes * 60 * SECOND
        envelope = Envelope("c", "acme", "client/sb", slot_of("acme", "a", "i"), bytes(32), add_memory())
        record = signatory.encode(envelope)
        said = (envelope.id, envelope.command.TYPE, "acme", "client/sb")
        assert not find_signature_flaw(said, proof_of(record.headers, record.value), clock[0], settings.rules())
        grants.append(record.headers["grant"])
    assert len(set(grants)) == 3
    assert signatory.encode(envelope._replace(actor="worker/eraser")).headers["grant"] not in grants
    free = envelope._replace(tenant="free")
    assert signatory.encode(free) == encode_command(free)


def test_a_tenant_key_gains_no_privileges_by_reusing_the_operators_key_id() -> None:
    settings = Settings(signed_tenants="acme", authorities=AUTHORITY.public, authority_key=SEED)
    grant = Signatory(settings).grant("acme", "agent/shop", OWN_KEY, OTHER_AUTHORITY.public).grant
    assert is_limited_key("acme", proof_of({"grant": grant}, b""), settings.rules())


def test_an_untrusted_authority_key_is_a_configuration_error() -> None:
    """Unless its public key is trusted, every command would be rejected."""
    settings = Settings(authorities=OTHER_AUTHORITY.public, authority_key=SEED)
    with pytest.raises(BadConfiguration, match=f"its public key is {AUTHORITY.public}"):
        Signatory(settings)
