"""Requests that import a user's export in batches, shared by both clients."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from mnemolog.client.errors import Invalid
from mnemolog.client.models import Json
from mnemolog.client.requests import ClientRequest, make_request
from mnemolog.domain.values.errors import Malformed
from mnemolog.inputs.arguments import Name

_COUNTS = ("memories", "messages", "spaces", "sessions", "events", "kept")


@dataclass(slots=True)
class Imported:
    """Counts of newly imported items. `kept` counts items that were skipped to preserve local changes or erasures.

    `problems` describes anything that could not be imported, such as legal holds or conflicting sessions and events.
    """

    memories: int = 0
    messages: int = 0
    spaces: int = 0
    sessions: int = 0
    events: int = 0
    kept: int = 0
    problems: list[str] = field(default_factory=list)


def list_requests(
    export: Mapping[str, Any], total: Imported, user: Name | None, agent: Name | None, *, dry_run: bool
) -> Iterator[ClientRequest[None]]:
    """Yield the requests that import an export. Send them one at a time. Each result is added to `total`.

    Raises Invalid before the first request if the export is damaged.
    """
    # Import lazily, because most programs never need these modules.
    from mnemolog.domain.copies.export_parts import read_export, split_export

    try:
        whole_export = read_export(export)
        parts = list(split_export(whole_export, total.problems.append))
    except Malformed as error:
        raise Invalid(str(error)) from None
    taken_back: list[str] = []

    def add_result(body: Json) -> None:
        for name in _COUNTS:
            setattr(total, name, getattr(total, name) + body[name])
        total.problems += body["problems"]
        taken_back[:] = body["taken_back"]

    for part in parts:
        yield make_request(
            "imports.apply",
            add_result,
            user=whole_export.user if user is None else user,
            export=part.model_dump(exclude_unset=True),
            agent=agent,
            dry_run=dry_run,
            taken_back=[*taken_back],
        )
