"""Generate the route reference, with one line per route. Fields are documented in the server's `/docs`."""

from __future__ import annotations

from collections import defaultdict

_INTRODUCTION = """\
# Routes

This page is generated from the code. For examples, see [HTTP](../connect/http.md). A running server documents all
fields at `/docs`, and serves an OpenAPI document at `/openapi.json` and an AsyncAPI document at `/asyncapi.json`.

Each route requires one of the listed [rights](../../SECURITY.md#credentials-and-rights). The `person` right only grants
access to that user's data. Erasing a whole tenant requires `eraser`, and setting the retention policy through
`/commands` requires `admin`.

`/conversations/{name}/learn` processes one batch per request. While the response contains `next`, repeat the request
with that value as `after`.
"""
_SDK_TITLES = {"/v1/": "For SAP's SDK", "/api/v2/": "For DataRobot's SDK"}
"""These routes come last, because only the users of those SDKs need them."""
_FIRST_TITLES = ("Memories", "Conversations", "People", "Audit")


def render_page() -> str:
    """Return the page, with routes grouped by topic."""
    from mnemolog.gateway.app import operations

    sections: dict[str, list[str]] = defaultdict(list, {title: [] for title in _FIRST_TITLES})
    sdk_sections: dict[str, list[str]] = {title: [] for title in _SDK_TITLES.values()}
    notes = []
    for operation in operations():
        sdk_title = _find_sdk_title(operation.path)
        rows = sdk_sections[sdk_title] if sdk_title else sections[operation.tag]
        rights = "none" if operation.entrance == "open" else ", ".join(operation.rights) or "any"
        rows.append(f"| `{operation.method} {operation.path}` | {operation.summary} | {rights} |\n")
        if operation.description:
            notes.append(f"\n### {operation.method} {operation.path}\n\n{operation.description}")

    tables = "".join(
        f"\n## {title}\n\n| Route | What it does | Rights |\n|---|---|---|\n{''.join(rows)}"
        for title, rows in (sections | sdk_sections).items()
    )
    return _INTRODUCTION + tables + "\n## Route details\n" + "".join(notes)


def _find_sdk_title(path: str) -> str | None:
    if path.startswith("/v1/admin/"):  # These are the only routes for retention and erasures, so everyone uses them.
        return None
    return next((title for prefix, title in _SDK_TITLES.items() if path.startswith(prefix)), None)
