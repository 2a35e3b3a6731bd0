"""Record which context was used for each step of a relayed turn, without storing the step itself.

A reply that calls tools leaves a note with a digest of the context and the calls' ids, which undo plans need. Signed
thinking is valid only under the digest of its own step. A step without a note inherits the previous step's digest.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from mnemolog.domain.chat.bookkeeping import STEP_NOTE
from mnemolog.domain.chat.steps import extract_calls
from mnemolog.domain.chat.transcript import read_metadata
from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.values.ids import proposal_id
from mnemolog.domain.values.schema import NAME_LIMIT, Json
from mnemolog.service.recall.models import TurnContext
from mnemolog.service.turns.relayed_messages import Dialogue

MOST_NOTED_CALLS = 1_000
_HEAD_LINES = 2
"""The number of header lines in a context: its opening tag and today's date."""


def make_digest(context: TurnContext, hidden_places: Iterable[int]) -> str:
    """Hash the changes that we made to a request. The digest outlives erasures, so it covers no recalled text."""
    head = context.text.split("\n")[:_HEAD_LINES]
    items = [f"{item.id} {item.version} {len(item.text)}" for item in context.items]
    return proposal_id("context", *head, str(len(context.text)), *items, *map(str, hidden_places))


def make_note(reply_metadata: Mapping[str, Any] | None, digest: str) -> Json:
    """Return the metadata of the note for a reply."""
    call_ids = [call.id[:NAME_LIMIT] for call in extract_calls(reply_metadata)[:MOST_NOTED_CALLS]]
    return {STEP_NOTE: {"call": _get_call_id(reply_metadata), "calls": call_ids, "digest": digest}}


def find_digests(dialogue: Dialogue, question: MessageRow, rows: Sequence[MessageRow]) -> dict[int, str | None]:
    """Map the index of each reply after the question to its digest, or to None if that is unknown."""
    noted: dict[str | None, str] = {}
    for row in rows:
        match read_metadata(row, STEP_NOTE):
            case {"call": str(call_id), "digest": str(noted_digest)} if row.get("question") == question["id"]:
                noted[call_id] = noted_digest

    digests: dict[int, str | None] = {}
    digest = None
    for nth in range(dialogue.asked.stop, len(dialogue.messages)):
        if dialogue.messages[nth].role == "assistant":
            own_id = _get_call_id(dialogue.messages[nth].metadata)
            digest = None if own_id is None else noted.get(own_id, digest)
            digests[dialogue.places[nth]] = digest
    return digests


def _get_call_id(metadata: Mapping[str, Any] | None) -> str | None:
    calls = extract_calls(metadata)
    return calls[0].id[:NAME_LIMIT] if calls else None
