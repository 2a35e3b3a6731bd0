"""Describe what a feed entry means in cases where its kind would be misleading.

For example, releasing a legal hold appears as `erased`, because it erases the held user's name. A hold is also written
to many slots, but should be shown once. Handling these cases here means that the console and other readers all agree.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from mnemolog.audit.past.history import HistoryEntry
from mnemolog.domain.aggregates.message import message_of
from mnemolog.domain.aggregates.person import PersonErased, PersonHeld
from mnemolog.domain.aggregates.session import sequence_of
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.schema import Payload
from mnemolog.domain.values.streams import kind_of, own_id, tenant_of
from mnemolog.projections.views import keys
from mnemolog.service.audit.feed_entry import FeedMeaning, FeedReceipt

RELEASED = "person-released"
"""The value of the `what` filter that selects the release of a legal hold."""
_PLURALS = {
    "memory": "memories",
    "message": "messages",
    "event": "events",
    "conversation": "conversations",
    "session": "sessions",
    "space": "spaces",
}


def find_meaning(entry: HistoryEntry, payload: Payload | None, *, is_deleted: bool) -> FeedMeaning | None:
    """Return the meaning of an erasure, a soft deletion or a hold, and None for any other entry.

    `is_deleted` is true if the fact's item is deleted but not yet erased, meaning that the fact is hidden and one of
    the rows from `name_deletion_rows` still exists.
    """
    item = name_item(entry.stream, entry.subject)
    match payload:
        case PersonHeld() | PersonErased(ends="hold"):
            # A hold is copied to several slots. Report only the fact in the tenant's own slot, so that the hold appears
            # once.
            if entry.slot != slot_of(tenant_of(entry.stream)):
                return FeedMeaning(action="bookkeeping", item="hold")
            return FeedMeaning(action="held" if isinstance(payload, PersonHeld) else "released", item="hold")
        case PersonErased(ends="erasure"):
            records = payload.count_records()
            return FeedMeaning(action="erased", item=item, records=records, receipt={"id": own_id(entry.stream)})
        case PersonErased():
            return FeedMeaning(action="bookkeeping", item=item)
        case Erased():
            return _describe_erasure(entry, payload, item)
        case Payload() if entry.what.endswith("-deleted"):
            return FeedMeaning(action="deleted", item=item, counts=_count_items([item]))
        case _:
            return FeedMeaning(action="hidden", item=item) if is_deleted else None


def name_deletion_rows(headers: Mapping[str, str]) -> Sequence[str]:
    """Return the keys of the rows that show whether a fact's event, session or space is still awaiting erasure."""
    tenant, stream, subject = headers["tenant"], headers["stream"], headers["ce_subject"]
    item = name_item(stream, subject)
    # A deleted event keeps its row until it is erased, so check that row.
    if item == "event":
        return [keys.event(tenant, own_id(stream), sequence_of(subject))]
    # A session whose space was deleted also keeps its row until it is erased.
    if item == "session":
        return [keys.hidden_key(tenant, item, own_id(stream)), keys.session(tenant, own_id(stream))]
    return [keys.hidden_key(tenant, item, own_id(stream))] if item == "space" else []


def name_kinds(entry: HistoryEntry, payload: Payload | None) -> set[str]:
    """Return the names by which the feed's `what` filter can select this entry."""
    return {entry.what, RELEASED} if isinstance(payload, PersonErased) and payload.ends == "hold" else {entry.what}


def name_item(stream: str, subject: str) -> str:
    """Return the kind of item that a subject names, such as "event" for `event/7`."""
    kind = subject.partition("/")[0] if "/" in subject else kind_of(stream)
    return "conversation" if kind == "group" else kind


def _describe_erasure(entry: HistoryEntry, erasure: Erased, item: str) -> FeedMeaning:
    identifier = own_id(entry.stream)
    subjects = {stub.subject for stub in erasure.took} - {identifier}
    is_unfinished = getattr(erasure, "left", False)
    # If an item is erased in several steps, count it only in the last one.
    items = [] if is_unfinished else [name_item(entry.stream, subject) for subject in subjects]
    if erasure.ended:
        item = name_item(entry.stream, identifier)
        items.append(item)
    has_expired = entry.expired or getattr(erasure, "expired", False)
    meaning = FeedMeaning(action="expired" if has_expired else "erased", item=item, counts=_count_items(items))

    # Only offer a receipt if a whole stream, message or event was erased. After a partial erasure, the receipt would
    # report that data remains.
    if erasure.ended:
        meaning["receipt"] = {"id": identifier, "conversation": True} if item == "conversation" else {"id": identifier}
    elif len(subjects) == 1 and not is_unfinished and entry.subject in subjects:
        meaning["receipt"] = _name_entry_receipt(identifier, entry.subject, item)
    return meaning


def _name_entry_receipt(stream_id: str, subject: str, item: str) -> FeedReceipt:
    return {"id": stream_id, "event": sequence_of(subject)} if item == "event" else {"id": message_of(subject)}


def _count_items(items: Iterable[str]) -> dict[str, int]:
    return dict(Counter(_PLURALS[item] for item in items if item in _PLURALS))
