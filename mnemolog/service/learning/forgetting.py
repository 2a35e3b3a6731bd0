"""Find the messages that a request to forget refers to, when their memory was deleted, retired or has expired.

No current memory links to these messages, so the model compares the request with their text directly.
"""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.learning import FORGET_LIMIT
from mnemolog.domain.aggregates.verdicts import follow_successors
from mnemolog.domain.ports.queries import MessageRow, list_pieces
from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.extraction.comparing import Comparer
from mnemolog.service.learning.piece import get_time_said
from mnemolog.service.learning.stored_memories import StoredMemories
from mnemolog.service.verdicts import VerdictReader

_MAX_HITS = 100
_COMPARED_CHARACTERS = 1_000


async def find_forgotten(stored: StoredMemories, comparer: Comparer, retraction: str, request: MessageRow) -> list[str]:
    """Return the ids of the messages that `request` retracts, as described by the sentence `retraction`.

    Raises ModelUnavailable.
    """
    answer = await stored.search.find_messages(stored.scope, MessageQuestion(retraction, limit=_MAX_HITS))
    hits = [hit.message for hit in answer.hits if get_time_said(hit.message) <= get_time_said(request)]
    learned = [row for row in hits if list_pieces(row) and row["id"] != request["id"]]
    orphans = await _select_orphans(VerdictReader(stored.provenance, stored.scope.tenant), learned)

    return [
        row["id"]
        for row in orphans[:FORGET_LIMIT]
        if await comparer.confirm(row["content"][:_COMPARED_CHARACTERS], retraction, repeats=False)
    ]


async def _select_orphans(reader: VerdictReader, messages: Sequence[MessageRow]) -> list[MessageRow]:
    """Return the messages whose memory is gone, but that are not yet marked as forgotten."""
    recorded = await reader.read_recorded(messages)
    orphan_ids = {row["id"] for row, _ in recorded}

    await reader.load_learned(messages)
    for message in messages:
        for memory in reader.get_citing(message["id"]):
            family = await reader.read_family(memory)
            latest = family[follow_successors(memory["id"], family)[-1]]
            if latest.kind == "fact" and (latest.retired or latest.expires):
                orphan_ids.add(message["id"])

    orphan_ids -= {row["id"] for row, name in recorded if name == "forgotten"}
    return [row for row in messages if row["id"] in orphan_ids]
