"""Generate the page of all settings, with a table for each kind of reader."""

from __future__ import annotations

from typing import NamedTuple

from mnemolog.projections.redis_store.kvrocks import REQUIRED_SETTINGS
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
_KVROCKS_ROWS = "\n".join(
    f"| `{name}` | {f'`{value}`' if value else 'empty'} | {risk} |" for name, (value, risk) in REQUIRED_SETTINGS.items()
)
_KAFKA_NOTES = f"""

### Logins

For Kafka, set `MNEMOLOG_KAFKA_TLS=true`, and choose a mechanism with `MNEMOLOG_KAFKA_SASL`. All names in this table
begin with `MNEMOLOG_KAFKA_`.

| Login | `SASL` | Further settings |
|---|---|---|
| a user and a password | `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512` | `USER`, `PASSWORD` |
| OAuth2 client credentials | `OAUTHBEARER` | `OAUTH_URL`, the client's id as `USER`, and its secret as `PASSWORD` |
| IAM at Amazon MSK | `OAUTHBEARER` | `AWS_REGION`, and the extra `msk`, which the images include |
| a client certificate | none | `CERTIFICATE`, `KEY` |

With OAuth2, `OAUTH_SCOPE` and `OAUTH_EXTENSIONS` are optional. IAM's credentials come from AWS' default chain.
`Publisher` reads no settings: pass it kafka-python's options, such as `sasl_oauth_token_provider`.

Redis takes an ACL user, and Qdrant a key. With TLS, each server's certificate and name are always checked.

### The token key

Gateways use `MNEMOLOG_TOKEN_KEY` where a folder's server uses [its file
`token.key`](../operate/monitoring.md#if-a-secret-has-leaked): for access tokens, the console's sessions and, without
`MNEMOLOG_AUDIT_KEY`, receipts. So all gateways need the same. A link from `mnemolog console` still works only at the
gateway whose data folder made it.

### How long commands are kept

With `MNEMOLOG_COMMAND_HOURS`, an audit cannot replay the decisions of the commands that were deleted. Kafka removes a
file when its segment is closed. In a partition without new records, that happens only after `retention.ms`.

With this setting, `topics check` also accepts a `retention.ms` as short as an hour. Commands are then lost if the
sequencers are down for longer.

### Redis Cluster

`MNEMOLOG_REDIS` names one node, or better a name that stands for all of them. Every process must reach the other nodes
under the addresses that they announce. With TLS, each certificate must contain that address or the name in
`MNEMOLOG_REDIS`. Each partition lies on one node, and its reads fail while it moves to another.

### Kvrocks

mnemolog detects [Kvrocks](../kafka/scaling.md#views-on-disk-with-kvrocks) by itself. Use database 0, and log in with
the password of `requirepass`, because the token of a namespace may not read the server's settings.

These settings are checked at each start, and every minute. With any other value, reads and writes are rejected, and
`/health/ready` names the setting. Only the first two differ from Kvrocks' defaults. Limit its size by the volume.

| Setting | Value | Otherwise |
|---|---|---|
{_KVROCKS_ROWS}

- **Kvrocks writes one batch at a time.** A list with a large `offset` scans the rows that it skips; cursors do not.
- **A compaction** (`COMPACT`) is requested `MNEMOLOG_REDIS_REWRITE` seconds after the last one, if rows were removed
  since. Deletions, regenerated answers and sweeps remove rows, too. It needs as much free disk as the data has, however
  little was erased. Until it has ended, receipts and `retention status` list the place `redis files`. Replicas are not
  asked to compact.
- **The file `MANIFEST-…`** lists the first and last key of each data file that RocksDB has had, and only a restart
  rewrites it. A key can contain the name of a person, an agent or a conversation, or a memory's `key`. Until the
  restart, receipts and `retention status` list the place `kvrocks manifest`, which has no metric. The files
  `db/LOG.old.*` may quote such keys in hex, and receipts do not cover them.
- **After a `BGSAVE`**, erasures stay listed until `max-backup-to-keep` is 0, which deletes the backup. One from before
  the server's last start is not noticed.

### Qdrant

Qdrant must be 1.17 or newer, because writes are conditional. A URL without a port means 6333, or 443 with `https://`.
Gateways store no vectors, but they [ask the workers](../design/adr/0033-a-search-asks-for-the-vectors-of-messages.md)
for missing ones by writing to the collection. The `retention` worker reads it, too. Qdrant's own indexes come on top of
the [measured sizes](measurements.md).

After a change of `MNEMOLOG_QDRANT_MESSAGES` to `all`, the workers embed the messages that they had left out.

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
