"""A process's metrics. Per-partition metrics are in `partitions`.

1. Names follow Prometheus' conventions: they start with `mnemolog_` and end with the unit, or `_total` for counters.
2. Labels have a small, fixed set of values, such as command types, route templates, statuses and reasons. They never
   contain tenants, ids or user text.
3. Counters start at 0 when the process starts.
"""

from __future__ import annotations

from collections import Counter as Tally
from collections.abc import Sequence

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    ProcessCollector,
    disable_created_metrics,
)

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.domain.codec import decode_outcome, is_rejection, is_repeat
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.records import CommandRecord, OutcomeRecord, Transaction
from mnemolog.extraction.status import ModelStatus
from mnemolog.version import read_version

_LATENCY_BUCKETS_SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
UNKNOWN = "unknown"
disable_created_metrics()  # type: ignore[no-untyped-call] # counters start with the process
_NO_FAULTS = (Reason.HELD, Reason.VERSION_MISMATCH, Reason.STALE_EVENT)
"""Dead letter reasons that can occur in correct programs, and so must not trigger the alert."""


class Metrics:
    """The metrics of one process."""

    def __init__(self) -> None:
        self.registry = registry = CollectorRegistry()
        ProcessCollector(registry=registry)
        info = Gauge("mnemolog_info", "Always 1, labelled with the running version.", ["version"], registry=registry)
        info.labels(read_version()).set(1)
        self.roles = Gauge(
            "mnemolog_role", "Always 1, for each role that this process runs on Kafka.", ["role"], registry=registry
        )

        # ---- deciding
        self.commands = Counter(
            "mnemolog_commands",
            "Commands decided, by kind and result: accepted, repeated (accepted before), rejected.",
            ["kind", "result"],
            registry=registry,
        )
        self.rejections = Counter(
            "mnemolog_rejections", "Commands refused, by kind and reason.", ["kind", "reason"], registry=registry
        )
        self.dead_letters = Counter(
            "mnemolog_dead_letters", "Dead letters, except for version conflicts and legal holds.", registry=registry
        )
        self.strays = Counter(
            "mnemolog_stray_records", "Records of the fact topic that projectors skipped.", registry=registry
        )
        self.facts = Counter("mnemolog_facts", "Facts committed.", registry=registry)
        self.transactions = Histogram(
            "mnemolog_transaction_seconds",
            "Time to commit a batch.",
            buckets=_LATENCY_BUCKETS_SECONDS,
            registry=registry,
        )
        self.replayed = Gauge(
            "mnemolog_replay_offset", "Current offset of a partition's replay.", ["partition"], registry=registry
        )
        self.replay_end = Gauge(
            "mnemolog_replay_end_offset", "End offset of a partition's replay.", ["partition"], registry=registry
        )

        # ---- projecting and indexing
        self.batches = Histogram(
            "mnemolog_batch_seconds",
            "Time to apply a batch of facts, by role: projector, vectors.",
            ["role"],
            buckets=_LATENCY_BUCKETS_SECONDS,
            registry=registry,
        )
        self.store_used = Gauge(
            "mnemolog_store_used_ratio",
            "How full the state store is, by resource: Redis' memory, or half of Kvrocks' disk. Reported by gateways.",
            ["resource"],
            registry=registry,
        )
        self.unembedded = Counter("mnemolog_unembedded", "Texts that the model failed to embed.", registry=registry)

        # ---- the HTTP interface
        self.requests = Counter(
            "mnemolog_http_requests",
            "HTTP requests answered, by method, route template and status.",
            ["method", "route", "status"],
            registry=registry,
        )
        self.latency = Histogram(
            "mnemolog_http_request_seconds",
            "Time to answer an HTTP request, by method and route template.",
            ["method", "route"],
            buckets=_LATENCY_BUCKETS_SECONDS,
            registry=registry,
        )
        self._routes: dict[tuple[str, str, int], tuple[Counter, Histogram]] = {}
        self.under_way = Gauge("mnemolog_http_requests_under_way", "HTTP requests in flight.", registry=registry)
        self.searches = Histogram(
            "mnemolog_search_seconds",
            "Search duration, including the wait for indexing, by result: found, refused.",
            ["result"],
            buckets=_LATENCY_BUCKETS_SECONDS,
            registry=registry,
        )
        self.search_failing = Gauge(
            "mnemolog_search_failing", "1 while the embeddings endpoint fails for searches.", registry=registry
        )
        self.learning_failing = Gauge(
            "mnemolog_learning_failing",
            "1 while this process's requests to the learning model fail.",
            registry=registry,
        )
        self.search_cache = Gauge(
            "mnemolog_search_cache_bytes", "Memory used by the indexes of recently searched users.", registry=registry
        )
        self.message_backlog = Gauge(
            "mnemolog_messages_unembedded", "Messages waiting to be embedded by this process.", registry=registry
        )

        # ---- the chat route
        self.chat_requests = Counter(
            "mnemolog_chat_requests",
            "Chat completions, by result: answered, caller-left; the model's model-refused, model-failed; "
            "mnemolog's own refused, failed, not-stored.",
            ["result"],
            registry=registry,
        )
        self.chat_cache_marks = Counter(
            "mnemolog_chat_cache_marks",
            "Chat completions with a history, by whether a cache breakpoint was added: `marked`, `unnamed` (the "
            "request does not name its cache) or `no-room` (it already has the most breakpoints allowed).",
            ["result"],
            registry=registry,
        )
        self.chat_added = Histogram(
            "mnemolog_chat_added_seconds",
            "Time that mnemolog adds to a chat completion: to gather the context, and to store the turn.",
            buckets=_LATENCY_BUCKETS_SECONDS,
            registry=registry,
        )

        # ---- retention
        self.retention_runs = Counter(
            "mnemolog_retention_runs",
            "Retention runs, by `what` (timers, sweep) and `result` (done, failed).",
            ["what", "result"],
            registry=registry,
        )
        self.retained = Counter(
            "mnemolog_retention_proposals",
            "Actions proposed by retention, by category and result: done, refused.",
            ["category", "result"],
            registry=registry,
        )
        self.swept = Gauge(
            "mnemolog_retention_swept_as_of_seconds",
            "Cutoff of the last completed nightly sweep, in Unix time.",
            registry=registry,
        )
        self.not_gone = Gauge(
            "mnemolog_erased_not_gone",
            "Erased items that are not yet physically purged, by place.",
            ["place"],
            registry=registry,
        )
        self.not_gone_age = Gauge(
            "mnemolog_erased_not_gone_seconds",
            "Age of the oldest unpurged item, by place; 0 if there is none.",
            ["place"],
            registry=registry,
        )
        self.open_erasures = Gauge(
            "mnemolog_erasures_waiting",
            "Erasures that are not finished, such as those that wait for the inbox or a legal hold."
            " On Kafka, only the retention worker counts them.",
            registry=registry,
        )
        self.used = Counter("mnemolog_usage_recorded", "Reads counted in the usage log.", registry=registry)
        self.unused = Counter(
            "mnemolog_usage_dropped",
            "Reads dropped from the usage log's buffer while the log could not be written.",
            registry=registry,
        )

    def watch_learning(self) -> ModelStatus:
        """Return a `ModelStatus` for this process's learners to update, and export it as a metric."""
        status = ModelStatus()
        self.learning_failing.set_function(lambda: bool(status.fault))
        return status

    def record_chat(self, result: str, added_seconds: float) -> None:
        """Record the end of a chat completion."""
        self.chat_requests.labels(result).inc()
        self.chat_added.observe(added_seconds)

    def record_cache_marking(self, result: str) -> None:
        """Count a chat completion, labelled by whether its history has a cache breakpoint."""
        self.chat_cache_marks.labels(result).inc()

    def record_response(self, method: str, route: str, status: int, seconds: float) -> None:
        """Count an HTTP request."""
        counter, latency = self._get_route_metrics(method, route, status)
        counter.inc()
        latency.observe(seconds)

    def _get_route_metrics(self, method: str, route: str, status: int) -> tuple[Counter, Histogram]:
        """Return a route's cached metrics, because the label lookup is slower than the increment."""
        route_metrics = self._routes.get((method, route, status))
        if route_metrics is None:
            route_metrics = self.requests.labels(method, route, str(status)), self.latency.labels(method, route)
            self._routes[method, route, status] = route_metrics
        return route_metrics

    def record_commit(self, commands: Sequence[CommandRecord], transaction: Transaction, seconds: float) -> None:
        """Count the results of a batch."""
        self.transactions.observe(seconds)
        self.facts.inc(len(transaction.facts))
        self.dead_letters.inc(sum(not letter.reason.startswith(_NO_FAULTS) for letter in transaction.dead_letters))

        tally = Tally[tuple[str, str]]()
        reasons = Tally[tuple[str, str]]()
        for kind, outcome in list_decisions(commands, transaction):
            result = result_of(outcome)
            tally[kind, result] += 1
            if result == "rejected":
                reasons[kind, _name_reason(outcome)] += 1

        for (kind, result), count in tally.items():
            self.commands.labels(kind, result).inc(count)
        for (kind, reason), count in reasons.items():
            self.rejections.labels(kind, reason).inc(count)


def list_decisions(commands: Sequence[CommandRecord], transaction: Transaction) -> Sequence[tuple[str, OutcomeRecord]]:
    """Return the type and outcome of each command in a batch. Records without an id are skipped."""
    kinds = [kind_of(record) for record in commands if record.headers.get("ce_id")]
    return list(zip(kinds, transaction.outcomes, strict=True))


def kind_of(record: CommandRecord) -> str:
    """Return a command's type, or `UNKNOWN` if it is invalid. Senders can put anything in a header."""
    kind = record.headers.get("ce_type", "")
    return kind if kind in COMMANDS else UNKNOWN


def result_of(outcome: OutcomeRecord) -> str:
    """Return a one-word label for a command's result."""
    if is_rejection(outcome):
        return "rejected"
    return "repeated" if is_repeat(outcome) else "accepted"


def _name_reason(outcome: OutcomeRecord) -> str:
    result = decode_outcome(outcome).result
    return str(result.reason) if isinstance(result, Rejected) else UNKNOWN
