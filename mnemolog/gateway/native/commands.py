"""`POST /commands`: publish commands as CloudEvents, singly or in batches, without access to Kafka.

1. The whole request is checked before anything is published. A refusal names the item.
2. Tenant and actor come from the credential, and the rights are those of other routes: with a person's credential,
   commands can be about that person only, with a program's about anybody. The retention policy needs the right `admin`.
3. The response is 202 with a receipt for each command, in order. With `Prefer: wait=seconds` (RFC 7240), it is 200 with
   the outcomes, or 202 if some were not known in time.
4. An event's id is its idempotency key: sending a request again changes nothing (guarantee 3).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from starlette.responses import Response

from mnemolog.domain import cloud_event
from mnemolog.domain.aggregates import (
    budget,
    learning,
    memory,
    message,
    policy,
    retirement,
    session_commands,
    space,
    undo,
)
from mnemolog.domain.codec import Envelope
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.queries import PublishResult
from mnemolog.domain.values import topics
from mnemolog.domain.values.errors import Malformed, Unavailable
from mnemolog.domain.values.ids import command_id
from mnemolog.domain.values.rules import COMMAND_LIMIT
from mnemolog.domain.values.schema import Command
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.operations import Operation, Parameter
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.errors import Failure, ServiceError, invalid

_INTERNAL = (budget.SpendTokens, learning.Learn, retirement.RetireExpired, undo.Undo)
"""Commands that only the server itself makes."""
_BODY = COMMAND_LIMIT + (64 << 10)
_WAIT = re.compile(r'(?:^|[,;\s])wait(?:\s*=\s*"?([0-9]{1,6})"?)?\s*(?=$|[,;])', re.IGNORECASE)


async def publish(call: Call) -> Response:
    """Publish one command or a batch."""
    batch = _is_batch(call)
    documents = await _parse_documents(call, batch=batch)
    envelopes = [
        await _make_envelope(call, document, index if batch else None) for index, document in enumerate(documents)
    ]
    wait = _parse_preferred_wait(call)
    if wait:
        call.headers["preference-applied"] = f"wait={wait:g}"
    try:
        async with asyncio.timeout(wait + call.gateway.settings.write_wait):
            published = await call.gateway.commands.publish(envelopes, wait)
    except (Unavailable, TimeoutError):
        detail = (
            f"{len(envelopes)} commands were sent, the first of them {envelopes[0].id}, but it is not known whether all"
            " were taken; send the same request again, with the same ids, which is safe"
        )
        raise Problem(Failure.LATE, detail) from None
    receipts = [_format_receipt(*one) for one in zip(documents, envelopes, published, strict=True)]
    status = 200 if wait and all(one.outcome is not None for one in published) else 202
    return answer({"items": receipts} if batch else receipts[0], status)


def _is_batch(call: Call) -> bool:
    given = call.request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if given not in {cloud_event.STRUCTURED, cloud_event.BATCH}:
        detail = (
            f"send one CloudEvent as {cloud_event.STRUCTURED}, or an array of them as {cloud_event.BATCH}; the binary"
            " mode is not served"
        )
        raise Problem(Failure.MEDIA_TYPE, detail)
    return given == cloud_event.BATCH


async def _parse_documents(call: Call, *, batch: bool) -> Sequence[Any]:
    raw = await parsing.body(call.request, _BODY)
    call.context.request_bytes = len(raw)
    try:
        value = canonical_json.loads(raw)
    except ValueError as error:
        detail = f"the body is not valid JSON: {str(error)[:200]}"
        raise invalid(detail, "body", kind="json_invalid") from None
    if not batch:
        return [value]
    if not isinstance(value, list) or not 1 <= len(value) <= cloud_event.BATCH_MOST:
        detail = f"a batch is an array of 1 to {cloud_event.BATCH_MOST} events"
        raise invalid(detail, "body", kind="list_type")
    return value


async def _make_envelope(call: Call, document: Any, index: int | None) -> Envelope:
    """Return the checked command of an event. Raises Problem, which names the item of a batch."""
    try:
        return await _check_event(call, document)
    except Malformed as error:
        raise invalid(str(error), "body", *(() if index is None else (index,))) from None
    except ServiceError as problem:
        if index is None:
            raise
        detail = f"item {index}: {problem.detail}"
        raise Problem(problem.reason, detail) from None


async def _check_event(call: Call, document: Any) -> Envelope:
    event, command = cloud_event.read(document)
    principal = call.principal
    if event.tenant is not None and event.tenant != principal.tenant:
        detail = "the event names another tenant than the credential; leave it out, or use that tenant's credential"
        raise Problem(Failure.FORBIDDEN, detail)
    if not event.id.strip():
        message_ = "id: must not be blank"
        raise Malformed(message_)
    await _authorize(call, command)
    identifier = command_id(principal.tenant, principal.actor, event.id)
    context = replace(call.context, traceparent=event.traceparent or call.context.traceparent)
    return call.ports.bus.make_envelope(context, identifier, command)


async def _authorize(call: Call, command: Command) -> None:
    """Raise Problem if the caller may not give this command, whichever route it uses."""
    match None if isinstance(command, _INTERNAL) else command.target:
        case space.ByUser(user=user) | session_commands.InSpace(user=user):
            call.principal.resolve_user(user)
        case memory.Owner(invoker=user) | message.Conversation(invoker=user):
            call.principal.resolve_user(user)
        case memory.MemoryTarget(memory=identifier):
            await call.check_change("memory", identifier)
        case message.MessageTarget(message=identifier):
            await call.check_change("message", identifier)
        case policy.Tenant():
            call.principal.require_right("admin")
        case _:
            detail = "this command is for operators and workers; it cannot be published over HTTP"
            raise Problem(Failure.FORBIDDEN, detail)
    if not isinstance(command.target, policy.Tenant):
        call.principal.require_right("person", "program")


def _parse_preferred_wait(call: Call) -> float:
    """Return the seconds to wait for outcomes: as `Prefer` says (RFC 7240 §4.3), up to the write wait; 0 without it."""
    found = _WAIT.search(",".join(call.request.headers.getlist("prefer")))
    if found is None:
        return 0.0
    most = call.gateway.settings.write_wait
    return most if found[1] is None else min(float(found[1]), most)


def _format_receipt(document: Any, envelope: Envelope, published: PublishResult) -> dict[str, Any]:
    found = {
        "id": document["id"],
        "command": envelope.id,
        "topic": topics.COMMANDS,
        "partition": published.partition,
        "offset": published.offset,
        "slot": envelope.slot,
    }
    if published.outcome is not None:
        found["outcome"] = cloud_event.outcome_document(published.outcome)
    return found


_EVENT: dict[str, Any] = cloud_event.CommandEvent.model_json_schema()
_EXAMPLE = {
    "specversion": "1.0",
    "id": "note-17",
    "type": "memory.add-memory.v1",
    "source": "agent/planner",
    "data": {
        "target": {"agent": "planner", "invoker": "ada"},
        "parts": [{"content": "Ada prefers dark mode."}],
    },
}
_BATCH = {
    "type": "array",
    "items": {name: part for name, part in _EVENT.items() if name != "$defs"},
    "minItems": 1,
    "maxItems": cloud_event.BATCH_MOST,
    "$defs": _EVENT["$defs"],
}

COMMANDS = (
    Operation(
        method="POST",
        path="/commands",
        operation_id="commands_publish",
        rights=("person", "program", "admin"),
        handle=publish,
        tag="Commands",
        summary="Publish commands as CloudEvents; the AsyncAPI document lists them",
        entrance="either",
        effect="none",
        status=202,
        also=(200,),
        media={cloud_event.STRUCTURED: (_EVENT, _EXAMPLE), cloud_event.BATCH: (_BATCH, [_EXAMPLE])},
        answer="Receipts",
        parameters=(
            Parameter(
                "Prefer",
                "`wait=10` waits for the outcomes and answers 200 with them (RFC 7240)",
                {"type": "string"},
                "header",
            ),
        ),
        errors=(400, 403, 404, 415, 504),
    ),
)
