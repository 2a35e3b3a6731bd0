"""A signer makes valid signatures, renews its grant in time, and rejects a bad key file before anything is sent."""

from __future__ import annotations

import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from mnemolog.domain.codec import command_headers
from mnemolog.domain.integrity.signatures import find_signature_flaw, proof_of
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import DAY, SECOND
from mnemolog.producers import Invalid, NotAllowed, Publisher, Unavailable
from mnemolog.producers.server_connection import RequestRefused
from mnemolog.producers.signing import RENEWING, KeyFile, Signer, renewed, spoken_as
from tests.support.given import NOON
from tests.support.signing import ACTOR, AGENT, AUTHORITY, granted

pytestmark = pytest.mark.unit

HOUR = 3_600 * SECOND
RENEWAL_DUE = NOON + 13 * HOUR
"""A time more than halfway through the first grant's lifetime."""
RULES = Rules(signers=("acme",), authorities=(AUTHORITY.public,))


def make_key_file(**fields: Any) -> dict[str, Any]:
    """Return a key file."""
    defaults = {"id": "k-1", "tenant": "acme", "actor": ACTOR, "key": (b"k" * 32).hex(), "grant": granted()}
    return {**defaults, **fields}


@dataclass
class GrantServer:
    """A server that issues one-day grants using a fake clock. Requests hang while `gate` is cleared."""

    now: int = NOON
    is_down: bool = False
    gate: threading.Event = field(default_factory=threading.Event)
    requests: list[int] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.gate.set()

    def renew(self, key: KeyFile) -> str:
        """Return the next grant, or raise while the server is down."""
        del key
        self.requests.append(self.now)
        self.gate.wait()
        if self.is_down:
            message = "connection refused"
            raise Unavailable(message)
        return granted(ends=self.now + DAY)

    def signer(self, **fields: Any) -> Signer:
        """Return a signer that renews its grant with this server."""
        return Signer(KeyFile(make_key_file(**fields)), renew=self.renew, clock=lambda: self.now)


def find_flaw(signer: Signer, at: int) -> str:
    """Sign a command, and return why the sequencer would reject it at this time, or ""."""
    headers, value = command_headers("id", "memory.add-memory.v1", "acme", ACTOR), b"{}"
    proof = proof_of({**headers, **signer.headers(headers, value)}, value)
    return find_signature_flaw(("id", "memory.add-memory.v1", "acme", ACTOR), proof, at, RULES)


def wait_for_renewal() -> None:
    for thread in threading.enumerate():
        if thread.name == RENEWING:
            thread.join()


def test_the_grant_is_renewed_for_as_long_as_a_publisher_lives() -> None:
    """Each grant is renewed once, halfway to its expiry, so a week's commands are all valid."""
    server = GrantServer()
    signer = server.signer()
    for hour in range(24 * 7):
        server.now = NOON + hour * HOUR
        assert not find_flaw(signer, server.now)
        wait_for_renewal()
    assert server.requests == [NOON + hour * HOUR for hour in range(12, 24 * 7, 12)]


def test_during_an_outage_signing_works_until_the_grant_expires() -> None:
    """Renewal is retried once a minute. After expiry, the error includes the expiry time and the cause."""
    server = GrantServer(is_down=True)
    signer = server.signer()
    server.now = RENEWAL_DUE
    for _ in range(5):
        assert not find_flaw(signer, server.now)
        wait_for_renewal()
    assert len(server.requests) == 1
    server.now = NOON + DAY
    with pytest.raises(NotAllowed, match=r"the grant for key k-1 expired at 2026-.* connection refused"):
        find_flaw(signer, server.now)
    server.is_down, server.now = False, NOON + DAY + 60 * SECOND
    assert not find_flaw(signer, server.now)


def test_a_hanging_renewal_does_not_block_signing_while_the_grant_is_valid() -> None:
    """After the expiry, signing waits for the renewal."""
    server = GrantServer()
    server.gate.clear()
    signer = server.signer()
    server.now = RENEWAL_DUE
    assert not find_flaw(signer, server.now)
    server.now = NOON + DAY
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(find_flaw, signer, server.now)
        assert not wait([waiting], 0.05).done
        server.gate.set()
        assert not waiting.result()
    wait_for_renewal()


def test_an_expired_grant_without_a_server_suggests_the_renew_command() -> None:
    server = GrantServer(now=NOON + DAY)
    signer = Signer(KeyFile(make_key_file()), clock=lambda: server.now)
    with pytest.raises(NotAllowed, match="mnemolog keys renew"):
        signer.headers(command_headers("id", "x", "acme", ACTOR), b"")


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"key": "00"}, "not a key file"),
        ({"key": 7}, "not a key file"),
        ({"grant": "{}"}, "cannot read"),
        ({"key": (b"x" * 32).hex()}, "file's key, tenant or actor"),
        ({"tenant": "other"}, "file's key, tenant or actor"),
        ({"actor": "agent/x"}, "file's key, tenant or actor"),
    ],
)
def test_an_invalid_key_file_is_rejected_without_quoting_the_key(fields: dict[str, Any], text: str) -> None:
    with pytest.raises(Invalid, match=text) as error:
        GrantServer().signer(**fields)
    assert (b"k" * 32).hex() not in str(error.value)


@pytest.mark.parametrize("text", ["", "[]", "{", "7", '{"id": "k"}'])
def test_a_missing_or_malformed_key_file_is_rejected(text: str, tmp_path: Path) -> None:
    file = tmp_path / "key.json"
    with pytest.raises(Invalid, match="cannot read"):
        KeyFile.read(file)
    file.write_text(text)
    with pytest.raises(Invalid, match="key file"):
        KeyFile.read(file)


def test_without_cryptography_the_error_says_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    document = make_key_file()
    monkeypatch.setitem(sys.modules, "cryptography.hazmat.primitives.asymmetric.ed25519", None)
    with pytest.raises(Invalid, match="pip install cryptography"):
        KeyFile(document)


def test_a_signing_publisher_takes_its_tenant_and_actor_from_its_key() -> None:
    """Tenant and actor may be omitted, and must otherwise match the key."""
    signer = GrantServer().signer()
    assert spoken_as(signer, "", "") == spoken_as(signer, "acme", ACTOR) == ("acme", ACTOR)
    for tenant, actor in (("other", ""), ("", "agent/x")):
        with pytest.raises(Invalid, match="can only sign for"):
            spoken_as(signer, tenant, actor)


def test_a_signing_key_is_rejected_over_http(tmp_path: Path) -> None:
    """Over HTTP, the server signs."""
    file = tmp_path / "key.json"
    file.write_text(json.dumps(make_key_file()))
    with pytest.raises(Invalid, match="signing: only valid for Kafka"):
        Publisher("http://127.0.0.1:1", token="t", signing=file)


def test_the_seed_in_a_key_file_gives_the_public_key_of_its_grant() -> None:
    assert KeyFile(make_key_file()).key.public == AGENT.public


@pytest.mark.parametrize(
    ("answer", "error", "reason"),
    [
        (RequestRefused(NotAllowed("the key is revoked")), NotAllowed, "revoked"),
        ({}, Unavailable, "does not look like a mnemolog server"),
        ([], Unavailable, "does not look like a mnemolog server"),
    ],
)
def test_a_failed_renewal_gives_its_reason_and_closes_the_connection(monkeypatch, answer, error, reason) -> None:
    server = Mock(ask=Mock(side_effect=[answer]))
    monkeypatch.setattr("mnemolog.producers.signing.ServerConnection", lambda *_: server)
    with pytest.raises(error, match=reason):
        renewed(KeyFile(make_key_file()))
    server.close.assert_called_once()
