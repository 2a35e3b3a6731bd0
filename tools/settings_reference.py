"""Generate the page of all settings, with a table for each kind of reader."""

from __future__ import annotations

from typing import NamedTuple

from mnemolog.settings.reference import reference
from mnemolog.settings.settings import MEANINGS, OF_EMBEDDING, OF_FOLDER, OF_PROGRAM, PREFIX


class _Group(NamedTuple):
    title: str
    introduction: str
    names: frozenset[str]
    notes: str = ""


def _select(*prefixes: str) -> frozenset[str]:
    return frozenset(name for name in MEANINGS if name.startswith(prefixes))


_PROGRAM_NOTES = """

### On a shared folder

The settings for learning and `MNEMOLOG_USAGE` apply to the calls of the program that names them, and end with it. **A
program that does not name `usage` records no reads**, and one that names no language model has none. Beside `mnemolog
serve`, such a program uses the server's settings. A program's key is never stored, and `MNEMOLOG_EXTRACT_KEY` goes
only to `MNEMOLOG_EXTRACT_URL`, never to another `extract_url`.

With `learn_after`, a program learns from the conversations that it has written. What is unread when it ends waits for
the next program or server with `learn_after` and the same `extract_url`, or for a call of `learn()`.

### Calls to a model's endpoint

These rules hold for an embeddings endpoint and for the language model that learns.

- **An outage loses nothing**, also if the endpoint is not ready when mnemolog starts. Texts are indexed or learned
  once it works again. The log has the endpoint's error, without your texts and your key.
- **A rate-limited request is retried** after the delay in `Retry-After`.
- **Requests shrink to fit.** One that is rejected for its size is split. After a batch has taken too long to embed,
  batches stay [smaller for a while](limits.md).
- **A rejected text blocks no other.** Such a memory or message is found only by its words, and the log names its id.
- **The URL** ends before `/embeddings` or `/chat/completions`, and may have a query such as Azure's `?api-version=`.
  Redirects are not followed.
- **Certificates** are checked against the system's authorities, or those in `SSL_CERT_FILE`.
- **Proxies** come from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. Learning uses them only with
  `MNEMOLOG_EXTRACT_PROXY`, so that conversations never go through a proxy by accident."""
_MONITORING_NOTES = """

A line of the JSON log has `time`, `level`, `logger` and `message`, and `trace_id` if it belongs to a request. The
warning for a 5xx response goes to the logger `mnemolog.requests`, with `method`, `route`, `status`, `ms` and
`command`. At the level `debug`, only rejected credentials are still aggregated. `--no-auth` also opens `/metrics`.

Spans are sent as `http/protobuf`, and OpenTelemetry's standard variables work as usual. Health checks and metrics are
not traced."""
_KAFKA_NOTES = """

### Qdrant

Qdrant must be 1.17 or newer, because writes are conditional. A URL without a port means 6333, or 443 with `https://`.
Gateways store no vectors, but they [ask the workers](../design/adr/0033-a-search-asks-for-the-vectors-of-messages.md)
for those of messages by writing to the collection. The `retention` worker reads it, too.

Shards and replicas apply when a collection is created. To change them, delete the collection, and the workers fill a
new one from the log.

Vectors on disk are not quantised, so searches find the same, but a person's first search may wait for the disk. A
`vectors` worker converts an existing collection at its first write. Switching the setting off affects only new
collections.

The approximate index misses most for a query that is unlike all memories. Among more than 400 messages, a `where=`
that few of them meet may find those only by their words. Without a Qdrant server, a search of memories is [always
exact](../design/adr/0022-searches-go-without-a-sieve.md)."""

_BEFORE_SERVER = (
    _Group(
        "Of a program",
        "`Memory` takes these, and so do servers and commands. They choose the [embedding model](../guide/models.md)"
        " and the model for [learning](../guide/learning.md).",
        OF_EMBEDDING | OF_PROGRAM | {"linger"},
        _PROGRAM_NOTES,
    ),
    _Group(
        "Kept by a folder",
        "`Memory` takes these, too. Once named, they"
        " [stay with the folder](../operate/folder.md#change-a-rule-for-the-data), in `settings.json`.",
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
        _MONITORING_NOTES,
    ),
    _Group(
        "On Kafka",
        "These matter only with [Kafka, Redis and Qdrant](../kafka/setup.md).",
        _select("runtime", "kafka", "redis", "qdrant", "partitions", "topic_", "session_", "handover_", "health_")
        | _select("signed_", "authorit", "grant_", "command_hours", "search_exact", "accept_lost_", "skip_facts")
        | {"token_key"},
        _KAFKA_NOTES,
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
        + group.notes
        for group in (*_BEFORE_SERVER, server, *_AFTER_SERVER)
    ]
    return introduction + "\n\n".join(sections) + "\n"
