"""List conversations, most recently active first.

Conversations are ranked by the timestamp of their newest message. After an erasure that timestamp is unknown, so the
row is ranked `UNDATED`, above all others, until the next message. Every page checks these rows.

An index entry is (timestamp, key, row). The cursor `(timestamp, "")` lies just before all entries of that timestamp.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Sequence
from dataclasses import replace
from typing import cast

from mnemolog.domain.ports.queries import ConversationSpan, MessageRow, PageEnd
from mnemolog.domain.ports.storage import Row
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.projections.merging import Source, merge_pages
from mnemolog.projections.owner_paging import FilteredRows
from mnemolog.projections.views import keys
from mnemolog.projections.views.messages import UNDATED


async def list_conversations(selection: FilteredRows, limit: int, after: PageEnd | None) -> Sequence[ConversationSpan]:
    """Return the most recently active of the selected conversations, starting after the cursor `after`."""
    conversations: list[ConversationSpan] = []  # oldest first

    async def consider(row: Row) -> None:
        conversation = await _read_conversation(selection, row)
        if conversation is not None and (after is None or _make_page_end(conversation) < after):
            insort(conversations, conversation, key=_make_page_end)

    store = selection.store
    sources = selection.sources
    hidden_until = await _find_hidden_until(selection)

    # Undated rows may belong anywhere in the order, so all of them are read.
    undated = {key: row for _, key, row in await merge_pages(store, sources, after=(UNDATED, ""))}
    for row in undated.values():
        await consider(row)

    # Page backwards in time until the result is complete. Fetch two extra rows: one for the cursor row, which is
    # skipped, and one to tell when to stop.
    place = (UNDATED if after is None else min(after.created + 1, UNDATED), "")
    while page := await merge_pages(store, sources, limit=limit + 2, after=place, newest_first=True):
        for time, key, row in page:
            if len(conversations) >= limit and time < conversations[-limit].last["created"]:
                return conversations[::-1][:limit]
            owner = row["agent"], row["invoker"]
            if time < hidden_until.get(owner, 0):
                # Skip this owner, whose older conversations are being erased too.
                sources = [source for source in sources if source.owner != owner]
            elif key not in undated:
                await consider(row)
        place = page[-1][:2]
    return conversations[::-1][:limit]


async def _find_hidden_until(selection: FilteredRows) -> dict[tuple[str, str], int]:
    """Map each owner who is being erased to the timestamp before which their messages are hidden."""
    hidden_until = {}
    for source in selection.sources:
        if source.owner is not None and source.owner in selection.hidden:
            messages = Source(source.partition, keys.by_owner("messages", selection.tenant, *source.owner))
            hidden_until[source.owner] = await selection.hidden_until(messages)
    return hidden_until


async def count_erased_after(selection: FilteredRows, message: MessageRow, later: Sequence[MessageRow]) -> int:
    """Count the erased messages that followed `message`. `later` lists the following messages that still exist."""
    # Find the conversation's next message number, as recorded by an erasure or implied by the newest message.
    undated = await merge_pages(selection.store, selection.sources, after=(UNDATED, ""))
    next_numbers = [int(row.get("next", 0)) for *_, row in undated if row["group"] == message["group"]]
    next_numbers += [row["number"] + 1 for row in (message, *later)]
    # Messages are numbered consecutively, so any gaps are erased messages.
    return max(next_numbers) - message["number"] - 1 - len(later)


async def _read_conversation(selection: FilteredRows, row: Row) -> ConversationSpan | None:
    """Summarise a conversation's visible messages, or return None if there are none."""
    owner = row["agent"], row["invoker"]
    partition = partition_of(slot_of(selection.tenant, *owner), selection.partitions)
    index = keys.by_key_or_group("messages", selection.tenant, "group", row["group"], *owner)
    messages = replace(selection, what="messages", sources=[Source(partition, index, owner=owner)])
    if (last := await messages.latest(1)) and (first := await messages.page(0, 1)):
        return ConversationSpan(cast("MessageRow", first[0]), cast("MessageRow", last[0]), await messages.count())
    return None


def _make_page_end(conversation: ConversationSpan) -> PageEnd:
    return PageEnd(conversation.last["created"], conversation.last["id"])
