"""Generate the page of all settings, with a table for each kind of reader."""

from __future__ import annotations

from typing import NamedTuple

from mnemolog.settings.reference import reference
from mnemolog.settings.settings import MEANINGS, OF_EMBEDDING, OF_FOLDER, OF_PROGRAM, PREFIX


class _Group(NamedTuple):
    title: str
    introduction: str
    names: frozenset[str]


def _select(*prefixes: str) -> frozenset[str]:
    return frozenset(name for name in MEANINGS if name.startswith(prefixes))


_BEFORE_SERVER = (
    _Group(
        "Of a program",
        "`Memory` takes these, and so do servers and commands. They choose the [embedding model](../guide/models.md)"
        " and the model for [learning](../guide/learning.md).",
        OF_EMBEDDING | OF_PROGRAM | {"linger"},
    ),
    _Group(
        "Kept by a folder",
        "`Memory` takes these, too. Once named, they"
        " [stay with the folder](../operate/folder.md#what-the-folder-keeps).",
        OF_FOLDER,
    ),
)
_AFTER_SERVER = (
    _Group(
        "Identity providers",
        "These connect a server to an [identity provider](../operate/identity.md).",
        _select("oidc_"),
    ),
    _Group(
        "Audit and monitoring",
        "These are for [audits](../privacy/audit.md) and [monitoring](../operate/monitoring.md).",
        _select("audit_", "former_rules", "log_", "metrics_"),
    ),
    _Group(
        "On Kafka",
        "These matter only with [Kafka, Redis and Qdrant](../kafka/setup.md).",
        _select("runtime", "kafka", "redis", "qdrant", "partitions", "topic_", "session_", "handover_", "health_")
        | _select("signed_", "authorit", "grant_", "command_hours", "search_exact", "accept_lost_", "skip_facts")
        | {"token_key"},
    ),
)


def render_page() -> str:
    """Return the page. A setting that no other group has is listed for servers and commands."""
    introduction, _, table = reference().partition("## All settings\n\n")
    heading, rule, *rows = table.splitlines()
    row_of = {row.split("`")[1].removeprefix(PREFIX).lower(): row for row in rows}
    ungrouped = frozenset(row_of).difference(*(group.names for group in (*_BEFORE_SERVER, *_AFTER_SERVER)))
    server = _Group("Of servers and commands", "`Memory` does not take these, nor any further down.", ungrouped)
    sections = [
        "\n".join(
            [f"## {group.title}\n\n{group.introduction}\n", heading, rule]
            + [row for name, row in row_of.items() if name in group.names]
        )
        for group in (*_BEFORE_SERVER, server, *_AFTER_SERVER)
    ]
    return introduction + "\n\n".join(sections) + "\n"
