"""Deterministic keys, grants and signed records."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.integrity.signatures import SigningKey, grant_text, signed_headers
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.times import DAY, SECOND, to_text
from tests.support.given import NOON

AUTHORITY = SigningKey(b"a" * 32)
OTHER_AUTHORITY = SigningKey(b"b" * 32)
AGENT = SigningKey(b"k" * 32)
ACTOR = "agent/planner"


def granted(
    key: SigningKey = AGENT,
    *,
    tenant: str = "acme",
    actor: str = ACTOR,
    authority: SigningKey = AUTHORITY,
    identifier: str = "k-1",
    ends: int = NOON + DAY,
) -> str:
    """Return a grant."""
    return grant_text(authority, tenant, actor, identifier, key.public, to_text(ends))


def signed(
    envelope: Envelope, *, key: SigningKey = AGENT, grant: str | None = None, time: int = NOON - SECOND, **headers: Any
) -> CommandRecord:
    """Return a command's record, signed at a given time. `headers` override the signed ones."""
    record = encode_command(envelope)
    grant = granted(tenant=envelope.tenant, actor=envelope.actor) if grant is None else grant
    proven = signed_headers(key, grant, record.headers, record.value or b"", to_text(time))
    return replace(record, headers={**record.headers, **proven, **headers})
