"""`/audit/changes`: the changes to the tenant's data, in pages or live.

1. If a client accepts `text/event-stream`, it gets server-sent events. Each id is a cursor: after a lost connection,
   the client sends the last one in `Last-Event-ID`, as browsers do automatically, and misses nothing. Erasures are
   always sent, whatever the filter, so that copies can be deleted.
2. Such a response ends after a minute, and the client reconnects. It ends at once if the credential is revoked.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

from starlette.responses import Response, StreamingResponse

from mnemolog.domain.catalogue import FACTS
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.ports.changes import GONE, ChangeFilter, Changes, FeedItem
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.schema import Json
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.operations import Operation, Parameter, int_schema
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.errors import Failure, invalid

logger = logging.getLogger("mnemolog.gateway")
LIMIT, MOST = 100, 1_000
EVENTS = "text/event-stream"
KINDS = frozenset({name.split(".")[1] for name in FACTS} | {GONE})
LIVE = 60.0
_SILENT = 15.0
_LONGEST = 200


async def show_changes(call: Call) -> Response:
    """Return the newest changes, or those before or after a cursor, or stream them live."""
    changes = call.gateway.changes
    if changes is None:
        raise Problem(Failure.AWAY, "this server cannot tell its changes")
    asked = parsing.query(call.request)
    wanted = ChangeFilter(call.principal.tenant, _parse_kinds(asked), _parse_search_text(asked))
    before, after = parsing.get_last_value(asked, "before"), parsing.get_last_value(asked, "after")
    limit = parsing.parse_int(asked, "limit", least=1, most=MOST) or LIMIT
    if before is not None and after is not None:
        message = "name a place to go back from, or one to go on from, not both"
        raise invalid(message, "query", "before")
    try:
        if EVENTS in call.request.headers.get("accept", ""):
            following = changes.follow(wanted, call.request.headers.get("last-event-id") or after, live=True)
            first = await anext(following)  # refuses an invalid cursor before anything is sent
            call.record_usage("audit", int(first.entry is not None))
            return StreamingResponse(
                _stream_events(following, first), media_type=EVENTS, headers={"x-accel-buffering": "no"}
            )
        if after is not None:
            return answer(await _read_since(call, changes, wanted, after, limit))
        page = await changes.page(wanted, before, limit)
    except InvalidQuestion as error:
        raise Problem(Reason.INVALID, str(error)) from None
    call.record_usage("audit", len(page.entries))
    return answer({"entries": page.entries, "next": page.before, "latest": page.after})


async def _read_since(call: Call, changes: Changes, wanted: ChangeFilter, after: str, limit: int) -> Json:
    """Return the changes after a cursor, oldest first. `latest` is the cursor for the next request."""
    entries: list[Json] = []
    async with aclosing(changes.follow(wanted, after, live=False)) as following:
        async for told in following:
            after = told.cursor
            if told.entry is not None:
                entries.append(told.entry)
            if len(entries) == limit:
                break
    call.record_usage("audit", len(entries))
    return {"entries": entries, "next": None, "latest": after}


async def _stream_events(following: AsyncGenerator[FeedItem, None], told: FeedItem) -> AsyncIterator[bytes]:
    """Yield server-sent events, and comments during pauses to keep the connection open."""
    clock = asyncio.get_running_loop().time
    ends, said, at = clock() + LIVE, clock(), ""
    async with aclosing(following):
        yield b"retry: 1000\n\n"
        try:
            while clock() < ends:
                line = b""
                if told.entry is not None:
                    line = b"id: %b\ndata: %b\n\n" % (told.cursor.encode(), canonical_json.dumps(told.entry))
                elif told.cursor != at:  # a new cursor, so that filtered changes are not read again
                    line = b"id: %b\n\n" % told.cursor.encode()
                elif clock() - said > _SILENT:
                    line = b":\n\n"
                if line:
                    at, said = told.cursor, clock()
                    yield line
                told = await anext(following)
        except Unavailable as error:
            logger.warning("a feed of changes ends, to be asked for again: %s", error)


def _parse_kinds(asked: dict[str, list[str]]) -> frozenset[str]:
    named = parsing.get_last_value(asked, "what")
    kinds = frozenset(named.split(",")) if named else frozenset()
    if strange := kinds - KINDS:
        message = f"there is no kind {min(strange)[:100]!r}; there are {', '.join(sorted(KINDS))}"
        raise invalid(message, "query", "what")
    return kinds


def _parse_search_text(asked: dict[str, list[str]]) -> str:
    text = (parsing.get_last_value(asked, "find") or "").strip()
    if len(text) > _LONGEST:
        message = f"must have {_LONGEST} characters at the most"
        raise invalid(message, "query", "find")
    return text


_WORDS = {"type": "string"}
CHANGES = (
    Operation(
        method="GET",
        path="/audit/changes",
        operation_id="audit_list_changes",
        rights=("auditor",),
        handle=show_changes,
        tag="Audit",
        summary="What happens to the tenant's data, newest first; live for who accepts `text/event-stream`",
        entrance="either",
        effect="none",
        answer="Changes",
        parameters=(
            Parameter("before", "the `next` of the previous page: older changes", _WORDS),
            Parameter("after", "`start`, a `latest`, or the id of an event: what came since, oldest first", _WORDS),
            Parameter("what", "only these kinds, separated by commas, as entries name them", _WORDS),
            Parameter("find", "only with this in a text or name, in any case", {**_WORDS, "maxLength": _LONGEST}),
            Parameter(
                "limit", "how many at most; a page may have fewer and still a `next`", int_schema(1, MOST, LIMIT)
            ),
            Parameter("Last-Event-ID", "of a live feed: goes on behind this event", _WORDS, "header"),
        ),
        errors=(400, 403),
    ),
)
