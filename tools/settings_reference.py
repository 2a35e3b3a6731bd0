"""Generate the settings reference, with one table per audience."""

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

Learning settings and `MNEMOLOG_USAGE` [apply per program](../operate/folder.md#give-a-program-its-own-language-model).
If `mnemolog serve` is running on the folder, the server's settings act as defaults. API keys are never stored, and
`MNEMOLOG_EXTRACT_KEY` is only sent to `MNEMOLOG_EXTRACT_URL`, never to another `extract_url`.

With `learn_after`, a program learns from the conversations it writes. Any messages left at exit are processed by
`learn()`, or by the next program or server with `learn_after` and the same `extract_url`.

### Calls to a model's endpoint

The following applies to both embedding and learning endpoints.

- **Outages do not lose data**, even at startup. Processing resumes when the endpoint recovers. Errors are logged
  without your text or API key.
- **Rate-limited requests are retried** after the `Retry-After` delay.
- **Oversized requests are split.** If embedding a batch takes too long, the batch size is temporarily reduced.
- **Rejected text is skipped.** The item's id is logged, and it remains searchable by keyword.
- **The URL** must omit `/embeddings` or `/chat/completions`, and may include a query such as Azure's `?api-version=`.
  Redirects are not followed.
- **Certificates** are verified against the system trust store or `SSL_CERT_FILE`.
- **Proxies** are read from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. Learning only uses them with
  `MNEMOLOG_EXTRACT_PROXY`, so that conversations never go through a proxy by accident.
"""
_MONITORING_NOTES = """

JSON log lines contain `time`, `level`, `logger` and `message`, plus `trace_id` for requests. 5xx responses are logged
to `mnemolog.requests` with `method`, `route`, `status`, `ms` and `command`. At `debug` level, repeated messages are
only aggregated for rejected credentials. `--no-auth` also makes `/metrics` public.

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

With OAuth2, `OAUTH_SCOPE` and `OAUTH_EXTENSIONS` are optional. IAM uses the default AWS credential chain. `Publisher`
ignores these settings, so pass it kafka-python options such as `sasl_oauth_token_provider`.

TLS certificates and host names are always verified.

### The token key

Gateways use `MNEMOLOG_TOKEN_KEY` instead of the [`token.key` file](../operate/monitoring.md#if-a-secret-has-leaked),
and must all share the same value. The key signs access tokens and console sessions, and also receipts unless
`MNEMOLOG_AUDIT_KEY` is set. A `mnemolog console` link only works on the gateway whose data folder was used to create
it.

### How long commands are kept

`MNEMOLOG_COMMAND_HOURS` [deletes processed commands early](../kafka/erasure.md#erase-sooner).
You can also lower the topics' `retention.ms`, but not below a day, because unprocessed commands expire too.

### Redis Cluster

Set `MNEMOLOG_REDIS` to any node, or preferably to a host name that resolves to all nodes. Every process must be able to
reach the nodes' announced addresses. With TLS, each certificate must include that address or the configured host name.
Each partition is stored on one node, and is unreadable while being moved.

### Kvrocks

mnemolog detects [Kvrocks](../kafka/scaling.md#views-on-disk-with-kvrocks) automatically. Use database 0 and the
`requirepass` password, because namespace tokens cannot read the server's settings.

The following settings are checked at startup and every minute. If a value differs, reads and writes are rejected, and
`/health/ready` reports the setting. Only the first two differ from the Kvrocks defaults. Use the volume size to limit
storage.

| Setting | Value | Otherwise |
|---|---|---|
{_KVROCKS_ROWS}

- **Performance.** Kvrocks writes one batch at a time. Prefer cursors to large offsets, which scan all skipped rows.
- **Compaction.** After deletions, regenerations or sweeps, mnemolog runs `COMPACT` at most once every
  `MNEMOLOG_REDIS_REWRITE` seconds. Compaction always needs free disk space equal to the data size. Receipts and
  `retention status` list `redis files` until it finishes. mnemolog does not compact replicas.
- **Manifest.** The `MANIFEST-…` file records the first and last key of every RocksDB data file, and is only rewritten
  on restart. Keys can contain user, agent and conversation names, or memory keys. Until you restart, receipts and
  `retention status` list `kvrocks manifest`, which has no metric. Hex-encoded keys may also appear in `db/LOG.old.*`,
  which receipts do not cover.
- **Backups.** After a `BGSAVE`, erasures remain pending until you delete the backup by setting `max-backup-to-keep` to
  0. Backups made before the last restart are not detected.

### Qdrant

Qdrant 1.17 or newer is required for conditional writes. The default port is 6333, or 443 with `https://`. Gateways need
write access to the collection to [request missing
vectors](../design/adr/0033-a-search-asks-for-the-vectors-of-messages.md), and the `retention` worker needs read access.
The [measured sizes](measurements.md) exclude Qdrant's own indexes.

If you change `MNEMOLOG_QDRANT_MESSAGES` to `all`, the workers embed the messages they previously skipped.

Shard and replica counts only apply to new collections. To change them, delete the collection and let the workers
rebuild it.

`MNEMOLOG_QDRANT_ON_DISK` does not change search results, but can slow down a user's first search. A `vectors` worker
converts an existing collection on the next write. Disabling the setting only affects new collections.

Approximate search is least accurate for queries that resemble no stored memory. With more than 400 messages, a very
selective `where=` filter may only produce keyword matches. Without a Qdrant server, memory search is [always
exact](../design/adr/0022-searches-go-without-a-sieve.md)."""

_BEFORE_SERVER = (
    _Group(
        "Models and learning",
        "These settings apply to `Memory`, servers and commands. They select the [embedding model](../guide/models.md)"
        " and the model for [learning](../guide/learning.md).",
        OF_EMBEDDING | OF_PROGRAM | {"linger"},
        _PROGRAM_NOTES,
    ),
    _Group(
        "Kept by a folder",
        "`Memory` also accepts these settings. Once set, they are"
        " [saved in the data folder](../operate/folder.md#change-a-rule-for-the-data), in `settings.json`.",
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
        "These only apply to [Kafka, Redis and Qdrant](../kafka/setup.md).",
        _select("runtime", "kafka", "redis", "qdrant", "partitions", "topic_", "session_", "handover_", "health_")
        | _select("signed_", "authorit", "grant_", "command_hours", "search_exact", "accept_lost_", "skip_facts")
        | {"token_key"},
        _KAFKA_NOTES,
    ),
)


def render_page() -> str:
    """Return the page. Settings in no other group are listed under servers and commands."""
    introduction, _, table = reference().partition("## All settings\n\n")
    heading, rule, *rows = table.splitlines()
    row_of = {row.split("`")[1].removeprefix(PREFIX).lower(): row for row in rows}
    ungrouped = frozenset(row_of).difference(*(group.names for group in (*_BEFORE_SERVER, *_AFTER_SERVER)))
    server = _Group("Servers and commands", "The remaining settings do not apply to `Memory`.", ungrouped)
    sections = [
        "\n".join(
            [f"## {group.title}\n\n{group.introduction}\n", heading, rule]
            + [row for name, row in row_of.items() if name in group.names]
        )
        + group.notes
        for group in (*_BEFORE_SERVER, server, *_AFTER_SERVER)
    ]
    return introduction + "\n\n".join(sections) + "\n"
