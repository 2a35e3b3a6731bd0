"""Parse a command from a JSON CloudEvent, as sent over HTTP (CloudEvents 1.0, structured or batched).

1. `id` is the request's idempotency key. The command id is derived from that key, the tenant and the actor, so retries
   are safe, and no caller can use another caller's command id.
2. `data` holds `target` and `parts`, like the record's value on the topic. A `secret` in `data` is ignored, because the
   server generates the secret.
3. The actor and the tenant come from the credential. If the event names a tenant, the two must match.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.domain.codec import encode_outcome, explain
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.domain.values.schema import ID_LIMIT, TENANT_LIMIT, Command, Json

STRUCTURED: Final = "application/cloudevents+json"
BATCH: Final = "application/cloudevents-batch+json"
BATCH_MOST: Final = 500


class Data(BaseModel):
    """The content of a command."""

    model_config = ConfigDict(frozen=True, extra="forbid")
    target: Json = {}
    parts: list[Any] = []
    secret: str | None = Field(default=None, description="not used over HTTP: the server makes it")


class CommandEvent(BaseModel):
    """A command as a CloudEvent; attributes that are not listed are ignored."""

    model_config = ConfigDict(frozen=True, extra="ignore", strict=True)
    specversion: Literal["1.0"]
    id: str = Field(min_length=1, max_length=ID_LIMIT, description="the idempotency key of this command")
    type: str = Field(description="a command's type, such as memory.add-memory.v1")
    source: str = Field(min_length=1, description="who sends it; not kept over HTTP, the actor on the inbox")
    datacontenttype: str = Field(default="application/json", pattern=r"(?i)^application/json\s*(;.*)?$")
    tenant: str | None = Field(
        default=None, max_length=TENANT_LIMIT, description="over HTTP the credential's; required on the inbox"
    )
    traceparent: str | None = None
    data: Data


def read(document: object, *, named: bool = True) -> tuple[CommandEvent, Command]:
    """Parse an event and its command. Raises Malformed, whose message names an unknown field only if `named`."""
    try:
        event = CommandEvent.model_validate(document)
        kind = COMMANDS.get(event.type)
        if kind is None:
            message = "type: names no command; the AsyncAPI document lists them"
            raise Malformed(message)
        command = kind.model_validate({"target": event.data.target, "parts": event.data.parts})
    except ValidationError as error:
        raise Malformed(explain(error, named=named)) from None
    return event, command


def encode_event(
    identifier: str,
    kind: str,
    target: Mapping[str, Any],
    parts: Sequence[Mapping[str, Any]],
    *,
    source: str,
    tenant: str = "",
    trace: str = "",
) -> bytes:
    """Encode a command as a JSON CloudEvent. Raises ValueError for values that JSON or UTF-8 cannot represent."""
    event: dict[str, Any] = {"specversion": "1.0", "id": identifier, "type": kind, "source": source}
    event["datacontenttype"] = "application/json"
    if tenant:
        event["tenant"] = tenant
    if trace:
        event["traceparent"] = trace
    return canonical_json.dumps(event | {"data": {"target": target, "parts": parts}})


def outcome_document(outcome: Outcome) -> Any:
    """Return an outcome in the format of its topic."""
    return canonical_json.reread(encode_outcome(outcome).value)
