"""Read and describe the events in erasure plans and undos.

Plans identify an event as `SESSION_ID/SEQUENCE` rather than by its session's name. If the name is reused before the
plan is applied, the new session is therefore not affected.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, cast

from mnemolog.domain.aggregates.session_commands import describe_event
from mnemolog.domain.ports.queries import SessionRow
from mnemolog.projections.person_records import EventRef
from mnemolog.service.corrections.undo_models import SHOWN_CHARACTERS, skip_to_match
from mnemolog.service.ports import Ports

_EVENT_ID = re.compile(r"([^/]+)/([0-9]{1,16})")  # such as `5f0c…/7`


def parse_event_ids(ids: Iterable[str]) -> list[EventRef]:
    """Return the distinct events that a plan's ids refer to, skipping the ids of memories and messages."""
    return sorted({EventRef(match[1], int(match[2])) for match in map(_EVENT_ID.fullmatch, ids) if match})


def describe_event_row(
    session: str, row: Mapping[str, Any], user: str, name: str | None, wanted: str | None = None
) -> dict[str, Any]:
    """Return the fields of an `UndoItem` for an event. `session` is the session's id, and `name` is its name.

    If the event contains the text `wanted`, the excerpt shows that part.
    """
    emitter = row["emitter"]
    return {
        "id": f"{session}/{row['sequence']}",
        "text": skip_to_match(describe_event(row), wanted)[:SHOWN_CHARACTERS] if row["body"] is not None else "",
        "user": user,
        "agent": (emitter.get("id") or "") if emitter["type"] == "agent" else "",
        "conversation": name,
    }


async def read_session(ports: Ports, tenant: str, identifier: str) -> SessionRow | None:
    """Return a session by its id alone, or None if it or its space is deleted."""
    row = await ports.due.row(tenant, "session", identifier)
    is_visible = row is not None and await ports.queries.live(tenant, "space", row["space"])
    return cast("SessionRow", row) if is_visible else None


def get_name(session: SessionRow) -> str | None:
    """Return a session's name. Sessions that were created through DataRobot's SDKs have none."""
    return session["deduplication_key"] if session.get("named") else None


def format_handle(session: SessionRow) -> str:
    """Return Python code that refers to a named session, such as `memory.session('s', user='ann')`, for a warning."""
    return f"memory.session({session['deduplication_key']!r}, user={session['participants'][0]!r})"


def format_update(session: SessionRow, sequence: int | str) -> str:
    """Return the call that replaces an event's type and body."""
    if session.get("named"):
        return f"{format_handle(session)}.update({sequence}, type=..., body=...)"
    return f"PATCH /api/v2/memory/{session['space']}/sessions/{session['id']}/events/{sequence}/"
