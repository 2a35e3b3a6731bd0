"""Turn a record of the inbox into a command. Its value is the CloudEvent that HTTP takes; its key means nothing here.

1. There is no credential, so the event names its `tenant`, and its `source` is the actor.
2. The command's id is made from tenant, source and id, so a repeated event counts once.
3. A signature is checked as on the command topic, at the time at which the broker took the record.
4. The reason of a refusal quotes nothing of the record: dead letters outlive an erasure.
"""

from __future__ import annotations

import re

from mnemolog.domain import cloud_event
from mnemolog.domain.codec import Envelope, check_header_names, trace_of
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.integrity.signatures import RESERVED, find_signature_flaw, proof_of
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.ids import command_id
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.records import CommandRecord, DeadLetter
from mnemolog.domain.values.rules import COMMAND_LIMIT, Rules
from mnemolog.domain.values.schema import NAME_LIMIT, Command
from mnemolog.domain.values.topics import INBOX

ORIGIN = "inbox"
"""The header of a forwarded command that says where it came from: `partition@offset`."""
_ORIGIN = re.compile(r"([0-9]{1,4})@([0-9]{1,19})")
TOO_LARGE = Rejected(Reason.TOO_LARGE, f"the command is longer than {COMMAND_LIMIT} bytes; send less at once")


def admit_record(record: CommandRecord, secret: bytes, rules: Rules) -> Envelope | Rejected:
    """Return the command of a record, or why it is refused."""
    if len(record.value or b"") > COMMAND_LIMIT:
        return TOO_LARGE
    try:
        check_header_names(record)
        tenant, event, command = _parse_event(record.value or b"")
    except Malformed as error:
        return Rejected(Reason.MALFORMED, str(error))
    if command.SENDER != "agent":
        detail = "the inbox takes only commands of agents about memories, messages, spaces and sessions"
        return Rejected(Reason.INVALID, detail)
    proof = proof_of(record.headers, record.value)
    if why := find_signature_flaw((event.id, event.type, tenant, event.source), proof, record.time, rules):
        return Rejected(Reason.UNSIGNED, why)
    identifier = command_id(tenant, event.source, event.id)
    slot = slot_of_command(tenant, identifier, command)
    if slot is None:
        return Rejected(Reason.NOT_FOUND, "there is nothing with this id")
    trace = trace_of(event.traceparent or record.headers.get("traceparent", ""))
    return Envelope(identifier, tenant, event.source, slot, secret, command, trace)


def parse_origin(command: CommandRecord) -> tuple[int, int] | None:
    """Return the partition and offset of the inbox that a command came from, or None."""
    match = _ORIGIN.fullmatch(command.headers.get(ORIGIN, ""))
    return (int(match[1]), int(match[2])) if match else None


def make_dead_letter(partition: int, offset: int, refusal: Rejected) -> DeadLetter:
    """Return the dead letter of a refused record, under the place that its producer was told."""
    return DeadLetter(f"{INBOX}@{partition}@{offset}", f"{refusal.reason}: {refusal.detail}")


def _parse_event(value: bytes) -> tuple[str, cloud_event.CommandEvent, Command]:
    try:
        document = canonical_json.loads(value)
    except ValueError:
        document = None
    if not isinstance(document, dict) or "specversion" not in document:
        detail = "the value must be one CloudEvent in JSON (UTF-8), with specversion, id, type, source, tenant and data"
        raise Malformed(detail)
    event, command = cloud_event.read(document, named=False)
    tenant = event.tenant or ""
    for name, text in (("tenant", tenant), ("id", event.id), ("source", event.source)):
        if not text.strip():
            detail = f"{name}: is required, and must not be blank"
            raise Malformed(detail)
    if len(event.source) > NAME_LIMIT or event.source.startswith(RESERVED):
        detail = f"source: has at most {NAME_LIMIT} characters, and does not begin with {', '.join(RESERVED)}"
        raise Malformed(detail)
    return tenant, event, command
