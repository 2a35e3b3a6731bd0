"""Steps that several phases share: looking up ids, and counting the stored events."""

from __future__ import annotations

import json
from typing import Any

from bench.team.data import HEAVY_USER, LONG_CONVERSATION, LONG_SESSION
from bench.team.deployment import Deployment
from bench.team.steps import OWNER, Action, Context, check_equal


def look_up_ids() -> Action:
    """Return a step that stores the ids of the heavy user's newest items in the context."""

    def run(deployment: Deployment, context: Context) -> None:
        def get_first(path: str, **query: Any) -> Any:
            return deployment.call("GET", path, **query)["items"][0]

        context.memory = get_first("/memories", **OWNER, order="newest", limit=1)["id"]
        context.message = get_first(f"/conversations/{LONG_CONVERSATION}/messages", **OWNER, last=1)["id"]
        context.session = get_first("/events", user=HEAVY_USER, session=LONG_SESSION, limit=1)["session_id"]
        context.space = deployment.call("GET", f"/people/{HEAVY_USER}", user=HEAVY_USER)["spaces"][0]["id"]

    return Action(run)


def wait_for_events(title: str, expected: int) -> Action:
    """Return a step that waits until the tenant has this many events. A retention preview counts them cheaply."""

    def run(deployment: Deployment, _: Context) -> None:
        body = {"messageDays": 0, "memoryDays": 0}
        path = "/v1/admin/retentionConfig/preview"
        deployment.wait_until(lambda: deployment.call("POST", path, body)["events"] == expected)

    return Action(run, f"wait for {expected} events {title}")


def read_all_events(title: str, expected: int, *, token: str = "", where: dict[str, Any] | None = None) -> Action:
    """Return a step that reads all pages of a tenant's events, and checks their number."""

    def run(deployment: Deployment, context: Context) -> None:
        headers = {"Authorization": f"Bearer {token or context.token}"}
        query: dict[str, Any] = {"limit": 1_000} | ({"where": json.dumps(where)} if where else {})
        count = 0
        while True:
            page = deployment.http.get("/events", params=query, headers=headers).raise_for_status().json()
            count += len(page["items"])
            if not page["next"]:
                break
            query["after"] = page["next"]
        check_equal(count, expected)

    return Action(run, f"GET /events, all pages {title}")
