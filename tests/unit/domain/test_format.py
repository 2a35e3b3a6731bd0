"""The permanent storage format, checked against test vectors that were computed independently."""

from __future__ import annotations

import hashlib
import hmac
import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.domain import codec
from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryUpdated
from mnemolog.domain.aggregates.state import DecisionContext, Draft
from mnemolog.domain.codec import Envelope
from mnemolog.domain.decider import decide
from mnemolog.domain.fold import evolve
from mnemolog.domain.integrity import hash_chain
from mnemolog.domain.values.fact import SEALED, Fact
from mnemolog.domain.values.ids import hmac_sha256, length_prefixed, make_id, parse_id, partition_of, slot_in, slot_of
from mnemolog.domain.values.records import FactRecord, Position
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command, dump_given
from mnemolog.domain.values.times import from_text
from mnemolog.workers.sequencer.state import State
from tests.support import sample_commands
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY

pytestmark = pytest.mark.unit

VECTORS = json.loads((Path(__file__).parents[2] / "golden" / "format-vectors.json").read_bytes())
FACTS = VECTORS["facts"]
SECRET = bytes.fromhex(VECTORS["ids"][0]["secret"])
SOURCE = Position(0, 7)


class ZeroRules(Rules):
    """Rules with the hash that the test vectors use."""

    @property
    def hash(self) -> str:
        return "0" * 64


@pytest.mark.parametrize("vector", VECTORS["slots"], ids=lambda v: "/".join(v["parts"]))
def test_slots_match_the_test_vectors(vector: dict[str, Any]) -> None:
    """A slot is the first 8 bytes of the SHA-256 of the length-prefixed parts, modulo 4096."""
    digest = hashlib.sha256(length_prefixed(tuple(vector["parts"]))).digest()
    assert int.from_bytes(digest[:8], "big") == int(vector["H"])
    assert slot_of(*vector["parts"]) == vector["slot"]


@pytest.mark.parametrize("vector", VECTORS["ids"], ids=lambda v: str(v["n"]))
def test_ids_match_the_test_vectors(vector: dict[str, Any]) -> None:
    """An id is a UUIDv8 made of the time, the slot, and 62 bits of the command's secret."""
    secret = bytes.fromhex(vector["secret"])
    made = make_id(vector["milliseconds"] * 1_000 + 999, vector["slot"], secret, vector["n"])
    assert made == vector["id"]
    assert slot_in(made) == vector["slot"]
    assert parse_id(made.upper()) == made


def test_a_chain_starts_at_the_hash_of_its_streams_name() -> None:
    vector = VECTORS["stream_start"]
    assert hash_chain.start(vector["stream"]).hex() == vector["chain"]


@pytest.mark.parametrize("n", range(len(FACTS)))
def test_links_and_chains_match_the_test_vectors(n: int) -> None:
    """The commitment, sealed hash, link and chain depend only on the headers and the value's bytes."""
    vector = FACTS[n]
    value, sealed = vector["value"].encode(), vector["sealed_headers"]
    assert tuple(sealed) == SEALED
    assert hash_chain.commitment(value).hex() == vector["commitment"]
    assert hashlib.sha256(length_prefixed(tuple(sealed.values()))).hexdigest() == vector["sealed_sha256"]
    record = FactRecord(vector["key"], sealed, value)
    assert codec.link_of(record).hex() == vector["link"]
    before = bytes.fromhex(FACTS[n - 1]["chain"] if n else VECTORS["stream_start"]["chain"])
    assert hash_chain.extend(before, codec.link_of(record)).hex() == vector["chain"]


def commands() -> list[Command]:
    """Return the commands that produced the test vectors' facts."""
    added, updated = (json.loads(vector["value"])["body"] for vector in FACTS)
    memory = FACTS[0]["sealed_headers"]["ce_subject"]
    return [
        sample_commands.add_memory(
            added["content"], agent=added["agent"], invoker=added["invoker"], metadata=added["metadata"]
        ),
        sample_commands.update_memory(memory, **updated),
    ]


def test_sealing_and_deciding_reproduce_the_test_vectors_byte_for_byte() -> None:
    """The first fact is only sealed, because its stream id has a different timestamp. The second is fully decided."""
    state = State(MemorySnapshot(KEY))
    first, second = FACTS
    sealed = first["sealed_headers"]
    slot, at, ordinal = int(sealed["slot"]), from_text(sealed["ce_time"]), int(sealed["ordinal"])
    added, updated = commands()
    draft = Draft(sealed["stream"], sealed["ce_subject"], MemoryAdded(**json.loads(first["value"])["body"]), 0)
    case = DecisionContext(sealed["command"], sealed["tenant"], sealed["actor"], slot, SECRET, added, at, ZeroRules())
    before = bytes.fromhex(VECTORS["stream_start"]["chain"])
    made = codec.seal(
        draft, case, time=at, version=0, ordinal=ordinal, index=0, count=1, before=before, source=SOURCE, trace=""
    )
    equals(*made, first)
    state.apply(evolve(state, made[0]))

    sealed = second["sealed_headers"]
    envelope = Envelope(sealed["command"], sealed["tenant"], sealed["actor"], slot, SECRET, updated)
    decided = decide(state, envelope, at, SOURCE, ZeroRules())
    assert isinstance(decided, list)
    (made,) = decided
    equals(*made, second)


def equals(fact: Fact, record: FactRecord, vector: dict[str, Any]) -> None:
    """Compare a fact and its record with a test vector, and check that the record decodes to the fact."""
    assert record.key == vector["key"]
    assert {name: record.headers[name] for name in SEALED} == vector["sealed_headers"]
    assert [name for name in record.headers if name in SEALED] == list(SEALED)
    assert record.value == vector["value"].encode()
    assert fact.link.hex() == vector["link"]
    assert record.headers["chain"] == vector["chain"] == fact.chain.hex()
    assert record.headers["source"] == str(SOURCE)
    assert codec.decode_fact(record) == fact


def test_a_digest_is_computed_from_the_salt_and_the_canonical_json_of_one_part() -> None:
    """A digest covers the salt and the part's canonical JSON, but no ids or owners."""
    for vector, command in zip(FACTS, commands(), strict=True):
        value = json.loads(vector["value"])
        part = codec.canonical_part(command.parts[0])
        assert hash_chain.digest(bytes.fromhex(value["salt"]), part).hex() == value["digest"]
    assert codec.canonical_part(commands()[0].parts[0]) == b'{"content":"likes tea","metadata":{"a":null,"b":1}}'


def test_transport_headers_do_not_affect_the_link_or_the_value() -> None:
    case = DecisionContext("c", "acme", "client/sb", 758, SECRET, commands()[0], 0, ZeroRules())
    memory = FACTS[0]["sealed_headers"]["ce_subject"]
    drafts = Draft(f"acme/memory/{memory}", memory, MemoryAdded(agent="a", invoker="b", content="c"), 0)

    def sealed(source: Position, trace: str) -> tuple[Fact, FactRecord]:
        return codec.seal(
            drafts, case, time=1, version=0, ordinal=0, index=0, count=1, before=b"", source=source, trace=trace
        )

    (one, plain), (other, traced) = sealed(Position(0, 1), ""), sealed(Position(3, 9), "00-ab-cd-01")
    assert one._replace(source=other.source) == other
    assert plain.value == traced.value
    assert codec.link_of(plain) == codec.link_of(traced)
    assert set(traced.headers) - set(plain.headers) == {"traceparent"}


def test_a_fact_contains_only_the_fields_that_were_sent() -> None:
    """An update must distinguish an absent field from a null one."""
    assert dump_given(MemoryUpdated(metadata=None)) == {"metadata": None}
    assert dump_given(MemoryUpdated(content="x")) == {"content": "x"}


@pytest.mark.parametrize(("slot", "partitions", "partition"), [(758, 1, 0), (758, 8, 6), (4095, 4096, 4095)])
def test_a_partition_is_the_slot_modulo_the_partition_count(slot: int, partitions: int, partition: int) -> None:
    assert partition_of(slot, partitions) == partition


@pytest.mark.parametrize("partitions", [0, 3, 8192, -1])
def test_the_partition_count_must_be_a_power_of_two_up_to_4096(partitions: int) -> None:
    with pytest.raises(ValueError, match="power of two"):
        partition_of(1, partitions)


@pytest.mark.parametrize(
    "text", ["", "x", "01a1ee56-5e7b-72f6-9107-b841a9b0cc2c", "01a1ee56-5e7b-82f6-1107-b841a9b0cc2c"]
)
def test_foreign_ids_are_not_parsed(text: str) -> None:
    assert parse_id(text) is None


@given(st.binary(max_size=64), st.binary(max_size=200))
def test_our_hmac_equals_that_of_the_standard_library(key: bytes, message: bytes) -> None:
    """The custom HMAC implementation exists only for speed."""
    assert hmac_sha256(key, message) == hmac.digest(key, message, "sha256")
