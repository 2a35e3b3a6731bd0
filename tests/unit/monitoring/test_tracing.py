"""Tracing is off unless the standard variables enable it, and every span descends from the record's traceparent."""

from __future__ import annotations

import sys

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.monitoring.instrumentation import Instrumentation
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.monitoring.tracing import NullTracing, Otel, create_tracing
from mnemolog.settings.settings import BadConfiguration
from mnemolog.workers.sequencer.decide_batch import Sequencer
from mnemolog.workers.sequencer.state import State
from tests.support import sample_commands
from tests.support.doubles.snapshot import MemorySnapshot

pytestmark = pytest.mark.unit
CALLER = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
SECRET = "a caller's own words"


def envelope(trace: str) -> Envelope:
    return Envelope(
        "id", "acme", "agent/x", slot_of("acme", "bot", "ann"), bytes(32), sample_commands.add_memory(), trace
    )


@pytest.fixture
def spans() -> InMemorySpanExporter:
    return InMemorySpanExporter()


@pytest.fixture
def watch(spans: InMemorySpanExporter) -> Instrumentation:
    """Return instrumentation with tracing enabled."""
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(spans))
    return Instrumentation(Otel(provider))


@pytest.mark.parametrize(
    "environment",
    [
        {},
        {"OTEL_SERVICE_NAME": "mine"},
        {"OTEL_TRACES_EXPORTER": "none", "OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:1"},
        {"OTEL_SDK_DISABLED": "true", "OTEL_TRACES_EXPORTER": "otlp"},
    ],
    ids=str,
)
def test_nothing_is_traced_unless_tracing_is_enabled(environment: dict[str, str]) -> None:
    assert isinstance(create_tracing("gateway", environment), NullTracing)


@pytest.mark.parametrize(
    "environment",
    [
        {"OTEL_TRACES_EXPORTER": "jaeger"},
        {"OTEL_TRACES_EXPORTER": "otlp", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"},
    ],
    ids=str,
)
def test_an_unsupported_exporter_is_rejected_by_name(environment: dict[str, str]) -> None:
    with pytest.raises(BadConfiguration, match="OTEL_TRACES_EXPORTER must be"):
        create_tracing("gateway", environment)


def test_a_request_continues_the_callers_trace(watch: Instrumentation, spans: InMemorySpanExporter) -> None:
    request = watch.start_request(CALLER, traced=True)
    request.record_response("POST", "/v1/memories", 201, "the-command")
    (span,) = spans.get_finished_spans()
    assert span.name == "POST /v1/memories"
    assert span.parent is not None
    assert f"00-{span.context.trace_id:032x}-{span.parent.span_id:016x}-01" == CALLER
    assert request.trace == f"00-{span.context.trace_id:032x}-{span.context.span_id:016x}-01"
    assert dict(span.attributes or {}) == {
        "http.request.method": "POST",
        "http.route": "/v1/memories",
        "http.response.status_code": 201,
        "mnemolog.command": "the-command",
    }


@pytest.mark.parametrize("brought", ["", "00-" + "0" * 32 + "-b7ad6b7169203331-01", SECRET])
def test_a_request_without_a_valid_traceparent_starts_a_trace(
    watch: Instrumentation, spans: InMemorySpanExporter, brought: str
) -> None:
    watch.start_request(brought, traced=True).record_response("GET", "/v1/memories", 200, "")
    assert spans.get_finished_spans()[0].parent is None


def test_a_command_is_traced_from_its_decision_to_its_projection(
    watch: Instrumentation, spans: InMemorySpanExporter
) -> None:
    """Facts carry the command's traceparent, so each worker's span is a child of the sender's."""
    sound = encode_command(envelope(CALLER))
    bare = encode_command(envelope(""))
    forged = CommandRecord(bare.key, {**bare.headers, "ce_id": "third", "traceparent": SECRET}, bare.value)
    taken = [
        CommandRecord(r.key, {**r.headers, "ce_id": f"c{n}"}, r.value, n, 1_795_000_000_000_000 + n * 1_000)
        for n, r in enumerate([sound, bare, forged])
    ]
    transaction = Sequencer(State(MemorySnapshot(bytes(32))), Rules()).sequence(taken)
    assert [fact.headers.get("traceparent") for fact in transaction.facts] == [CALLER, None, None]
    watch.record_commit(PartitionHealth(3), taken, transaction, 0.5)
    watch.record_batch("projector", PartitionHealth(3), transaction.facts, 0.25)
    decided, projected = spans.get_finished_spans()
    assert (decided.name, projected.name) == ("decide memory.add-memory.v1", "projector memory.memory-added.v1")
    for span in (decided, projected):
        assert span.parent is not None
        assert f"00-{span.context.trace_id:032x}-{span.parent.span_id:016x}-01" == CALLER
        assert (span.attributes or {})["mnemolog.command"] == "c0"
        assert (span.attributes or {})["messaging.destination.partition.id"] == "3"
        assert "likes tea" not in span.to_json()
    assert (decided.attributes or {})["mnemolog.result"] == "accepted"
    assert (decided.end_time or 0) - (decided.start_time or 0) == 500_000_000


def test_a_missing_tracing_library_error_names_the_extra_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "opentelemetry.sdk.resources", None)
    with pytest.raises(BadConfiguration, match="the `tracing` extra"):
        create_tracing("gateway", {"OTEL_TRACES_EXPORTER": "console"})
