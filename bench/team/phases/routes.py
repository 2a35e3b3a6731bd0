"""The routes that read, and the small writes that read first. Each is called with its widest arguments."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from bench.team.actions import look_up_ids, read_all_events
from bench.team.data import AGENTS, HEAVY_USER, LONG_CONVERSATION, LONG_SESSION, QUERY, count_events
from bench.team.deployment import Deployment
from bench.team.steps import OWNER, SAP_OWNER, Action, Context, Request, Step, format_now
from mnemolog.domain.values.condition_parser import MOST_CONDITIONS

_PAGE = {"limit": 1_000}
_USER = {"user": HEAVY_USER}
_CONVERSATION = {"name": LONG_CONVERSATION}
_SEARCH = {**OWNER, "query": QUERY, "limit": 100}
_SAP_SEARCH = {**SAP_OWNER, "query": QUERY, "top": 50, "threshold": 0}


def read_audits(context: Context) -> Iterator[Step]:
    """Yield the audit requests that return a page or a summary."""
    yield Request("GET /audit/overview")
    yield Request("GET /audit/principals")
    yield Request("GET /audit/erasures", _PAGE)
    yield Request("GET /audit/usage", {"limit": 10_000})
    yield Request("GET /audit/changes", _PAGE)
    yield Request("GET /audit/changes", {**_PAGE, "find": "absent"})
    yield Request("GET /audit/changes", {**_PAGE, "writer": context.writer})
    yield Request("GET /audit/changes", {**_PAGE, "until": context.first_third_loaded}, label="of the first third")
    yield Request("GET /audit/sessions/{id}", {"until": context.first_third_loaded}, ids={"id": context.session})
    yield Request(
        "POST /audit/search", body={**OWNER, "query": QUERY, "limit": 50, "threshold": 0, "as_of": format_now()}
    )


def call_native_routes(context: Context) -> Iterator[Step]:
    """Yield the requests to mnemolog's own API."""
    for path in ("/", "/health/live", "/health/ready", "/openapi.json", "/asyncapi.json", "/docs"):
        yield Request(f"GET {path}")
    yield Request("GET /schemas/{group}/{file}", ids={"group": "events", "file": "events.add.v1.json"})
    yield Request("GET /metrics", headers={"Authorization": f"Bearer {context.settings.get('METRICS_TOKEN')}"})
    yield Request("GET /people", _PAGE)
    yield Request("GET /people/{user}", ids=_USER)
    yield Request("GET /people/{user}/erasure", ids=_USER)

    yield from _query_events(context)
    yield from _read_memories(context)
    yield from _continue_conversation(context)
    yield from _preview_deletions(context)


def _query_events(context: Context) -> Iterator[Step]:
    in_session = {**_USER, "session": LONG_SESSION}
    yield Request("GET /sessions", {**_USER, **_PAGE})
    yield Request("GET /sessions", _PAGE, label="of all users")
    yield Request("GET /sessions", {**_PAGE, "where": '{"metadata.status": "failed"}'}, label="where nothing matches")
    yield Request("GET /events", _PAGE)
    yield Request("GET /events", {**_PAGE, "type": "absent"})
    yield Request("GET /events", {**_PAGE, "writer": context.writer})
    yield Request("GET /events", {**_USER, **_PAGE, "order": "newest"})
    yield Request("GET /events", {**in_session, "last": 1_000})

    earlier = {"until": context.first_third_loaded, "order": "newest", "agent": AGENTS[0]}
    yield Request("GET /events", {**in_session, **_PAGE, **earlier}, label="earlier in a session")
    widest = {"$or": [{"body": {"$icontains": f"absent {number}"}} for number in range(MOST_CONDITIONS)]}
    yield Request("GET /events", {**_PAGE, "where": json.dumps(widest)}, label="where with the most comparisons")
    yield Request("GET /events/count", {"by": "type,agent,user,writer,day"})

    total = 3 * count_events(context.scale)[0]
    yield read_all_events("of the tenant", total)
    yield read_all_events("where all match", total, where={"body.status": "ok"})
    yield read_all_events("where no text matches", 0, where={"body": {"$icontains": "absent"}})


def _read_memories(context: Context) -> Iterator[Step]:
    yield Request("GET /memories", {**OWNER, **_PAGE})
    yield Request("GET /memories", {**OWNER, **_PAGE, "where": '{"topic": 99}'}, label="where nothing matches")
    yield Request("GET /memories/count", OWNER)
    yield Request("POST /index", body=OWNER)
    yield Request("POST /memories/search", body=_SEARCH)
    yield Request("POST /memories/search", body={**_SEARCH, "as_of": format_now()}, label="as_of")
    yield Request("POST /messages/search", body=_SEARCH)
    yield Request("POST /context", body={**OWNER, "query": QUERY, "budget": 1_000_000, "also": AGENTS[1:]})
    for suffix in ("", "/history", "/origin", "/answers"):
        yield Request(f"GET /memories/{{id}}{suffix}", ids={"id": context.memory})


def _continue_conversation(context: Context) -> Iterator[Step]:
    def keep_turn(turn: Any) -> None:
        context.question, context.given = turn["question"]["id"], turn["given"]

    def keep_history(page: Any) -> None:
        messages = enumerate(page["items"])
        context.history = [{"role": item["role"], "text": item["text"], "ref": f"m{n}"} for n, item in messages]

    path = "/conversations/{name}"
    wide = {**OWNER, "window": 1_000_000, "budget": 1_000_000}
    yield Request("GET /conversations", {**OWNER, **_PAGE})
    yield Request(f"POST {path}/turns", body={**wide, "question": QUERY}, ids=_CONVERSATION, read=keep_turn)

    ids, turn = {**_CONVERSATION, "id": context.question}, {**OWNER, "given": context.given}
    yield Request(f"POST {path}/turns/{{id}}/look-ups", body={**turn, "arguments": {"query": "flight"}}, ids=ids)
    yield Request(f"POST {path}/turns/{{id}}/answer", body={**turn, "answer": "It was refunded."}, ids=ids)
    yield Request(f"POST {path}/turns/{{id}}/regenerate", body=wide, ids=ids)

    yield look_up_ids()
    for suffix in ("", "/given", "/repeats"):
        yield Request(f"GET /messages/{{id}}{suffix}", ids={"id": context.message})
    yield Request(f"GET {path}/messages", {**OWNER, "last": 1_000}, ids=_CONVERSATION, read=keep_history)
    yield Request(f"POST {path}/sync", body={**OWNER, "messages": context.history}, ids=_CONVERSATION)


def _preview_deletions(context: Context) -> Iterator[Step]:
    yield Request("POST /undo/preview", body={"writer": context.writer}, label="writer")
    yield Request("POST /undo/preview", body={**OWNER, "conversation": LONG_CONVERSATION}, label="conversation")
    for name, value in (("containing", "invoice"), ("about", context.memory), ("where", {"topic": 1})):
        yield Request("POST /forget/preview", body={**_USER, name: value}, label=name)
    yield Request("GET /v1/admin/retentionConfig")
    yield Request("POST /v1/admin/retentionConfig/preview", body={"messageDays": 0, "memoryDays": 0})
    for kind, target in (("tenant", {}), ("owner", SAP_OWNER), ("session", {"id": context.session})):
        yield Request("POST /v1/admin/erasures/preview", body={"kind": kind, **target}, label=kind)


def call_compatible_routes(context: Context) -> Iterator[Step]:
    """Yield the requests of SAP's and DataRobot's clients."""
    for kind, item in (("memories", context.memory), ("messages", context.message)):
        yield Request(f"GET /v1/{kind}", {"$top": 1_000, "$count": "true"})
        yield Request(f"GET /v1/{kind}", {"$top": 1_000, "$skip": round(2_000 * context.scale)})
        yield Request(f"GET /v1/{kind}", {"$filter": "contains(content, 'absent')", "$count": "true"}, label="$filter")
        yield Request(f"GET /v1/{kind}({{id}})", ids={"id": item})
    yield Request("POST /v1/memories/search", body=_SAP_SEARCH)

    space, page = "GET /api/v2/memory/{space}", {"limit": 100}
    ids = {"space": context.space, "session": context.session}
    yield Request("GET /api/v2/version/")
    yield Request("GET /api/v2/memory/", page)
    yield Request(f"{space}/", ids=ids)
    yield Request(f"{space}/extractions/", page, ids=ids)
    yield Request(f"{space}/sessions/", page, ids=ids)
    yield Request(f"{space}/sessions/{{session}}/", ids=ids)
    for query in ({**page, "offset": count_events(context.scale)[1]}, {"lastN": 100, "eventType": "absent"}):
        yield Request(f"{space}/sessions/{{session}}/events/", query, ids=ids)


def open_console_pages(context: Context) -> Iterator[Step]:
    """Yield the requests that the console's pages send."""
    headers = {"X-Console": "1", "Origin": context.url}

    def sign_in(deployment: Deployment, _: Context) -> None:
        response = deployment.http.post("/console/api/session", json={"token": context.token}, headers=headers)
        context.cookie = response.raise_for_status().headers["Set-Cookie"].partition(";")[0]
        deployment.http.cookies.clear()

    yield Action(sign_in)
    signed_in = {**headers, "Authorization": "", "Cookie": context.cookie}
    requests: list[tuple[str, dict[str, Any]]] = [
        ("people", _PAGE),
        ("audit/changes", {"limit": 200}),
        ("audit/overview", {}),
        ("audit/erasures", {}),
        (f"people/{HEAVY_USER}", {"limit": 100, "user": HEAVY_USER}),
        ("memories", {**OWNER, **_PAGE}),
        ("conversations", {**OWNER, **_PAGE}),
        ("audit/history", {**OWNER}),
        ("audit/usage", {"user": HEAVY_USER}),
        (f"people/{HEAVY_USER}/erasure", {"user": HEAVY_USER}),
        (f"conversations/{LONG_CONVERSATION}/messages", {**OWNER, **_PAGE}),
    ]
    for path, query in requests:
        yield Request(f"GET /console/api/{path}", query, headers=signed_in)
    query = {"stream": context.session, "first": 0, "last": 199, "limit": 1_000}
    yield Request("GET /console/api/audit/changes", query, headers=signed_in, label="of the long session")
