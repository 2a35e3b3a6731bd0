"""What a publisher says: validated before it leaves, and written as the log reads it."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.domain.codec import canonical_part, command_headers, command_value, decode_command
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.schema import Command
from mnemolog.producers import Invalid, prepared_commands, wishes
from mnemolog.producers.prepared_commands import (
    Entropy,
    build_command,
    encode_within_limit,
    parsed,
    prepare_command,
    slot_for,
)

pytestmark = pytest.mark.unit
GOLDEN = sorted((Path(__file__).parents[2] / "golden" / "commands").glob("*.json"))
OWNER = {"agent": "a", "invoker": "i"}
ADD = "memory.add-memory.v1"


def golden(path: Path) -> Command:
    """Return the command in a golden file."""
    file = json.loads(path.read_text("utf-8"))
    return decode_command(CommandRecord(file["key"], file["headers"], file["value"].encode())).command


@pytest.mark.parametrize("path", GOLDEN, ids=lambda path: path.stem)
def test_every_command_is_written_as_the_log_reads_it(path: Path) -> None:
    """What a caller said, sent as it is, decodes to the same command with the same canonical parts."""
    command = golden(path)
    said = prepare_command(command)
    prepared = parsed({"type": command.TYPE, "target": said.target, "parts": said.parts, "key": "k"})
    headers = command_headers("id", prepared.command.TYPE, "acme", "agent/x")
    read = decode_command(CommandRecord("7", headers, command_value(bytes(32), prepared.target, prepared.parts)))
    assert read.command == prepared.command == command
    assert [canonical_part(part) for part in read.command.parts] == [canonical_part(part) for part in command.parts]
    assert (read.id, read.tenant, read.actor, prepared.key) == ("id", "acme", "agent/x", "k")


@pytest.mark.parametrize(
    ("document", "says"),
    [
        ([], "a command must be a JSON object"),
        ({"type": "memory.forget.v1"}, "type: names no command"),
        ({"type": ADD, "target": {"agent": "a"}, "parts": [{"content": "x"}]}, "target.invoker: Field required"),
        ({"type": ADD, "target": OWNER, "parts": [{"content": ""}]}, "content: String should have at least 1"),
        ({"type": ADD, "target": OWNER, "parts": []}, "Field required"),
        ({"type": ADD, "target": OWNER, "parts": "text"}, "Input should be a valid tuple"),
        ({"type": ADD, "target": {**OWNER, "secret text": 1}, "parts": [{"content": "x"}]}, "Extra inputs"),
        ({"type": ADD, "target": OWNER, "parts": [{"content": "x"}], "tenant": "b"}, "1 other fields"),
        ({"type": ADD, "target": OWNER, "parts": [{"content": "x"}], "key": 7}, "key: must be a text"),
        ({"type": ADD, "target": OWNER, "parts": [{"content": "x"}], "key": "k" * 129}, "key: at most 128"),
        ({"type": ADD, "target": OWNER, "parts": [{"content": "x"}], "key": "  "}, "not blank"),
    ],
)
def test_guarantee_10_an_invalid_command_is_rejected_before_it_is_sent(document: object, says: str) -> None:
    """The error says where the mistake is, and repeats no text of the caller's."""
    with pytest.raises(Invalid) as refused:
        parsed(document)
    assert says in str(refused.value)
    assert "secret text" not in str(refused.value)


def test_an_impossible_id_is_rejected_before_it_is_sent() -> None:
    """An id that is none of ours, and two ids of different slots, name nothing."""
    here, there = (make_id(1_795_000_000_000_000, slot, bytes(32), 0) for slot in (7, 8))
    kind = COMMANDS["session.delete-session.v1"]
    fine = build_command(kind, {"space": here, "user": "u", "session": here})
    assert slot_for("acme", "id", fine.command) == 7
    for target in ({"space": here, "session": there}, {"space": "x", "session": here}):
        with pytest.raises(Invalid, match=r"not a mnemolog id"):
            slot_for("acme", "id", build_command(kind, {"user": "u", **target}).command)


def test_no_random_byte_is_given_twice() -> None:
    """Ids and secrets are cut from a store of random bytes, which is filled anew in time; ids are UUIDv4."""
    entropy = Entropy()
    secrets = [entropy.take(32) for _ in range(4_000)]
    ids = [entropy.new_id() for _ in range(4_000)]
    assert len(set(secrets)) == len(set(ids)) == 4_000
    assert all(len(secret) == 32 for secret in secrets)
    assert all(i[14] == "4" and i[19] in "89ab" and len(i) == 36 for i in ids)


def test_a_misspelt_field_is_named() -> None:
    """A name is told to whoever wrote it; a text that stands in its place is not repeated (see above)."""
    with pytest.raises(Invalid, match=r"0\.metdata: Extra inputs are not permitted"):
        parsed({"type": ADD, "target": OWNER, "parts": [{"content": "x", "metdata": {}}]})
    with pytest.raises(Invalid, match="other fields are there: tenant"):
        parsed({"type": ADD, "target": OWNER, "parts": [{"content": "x"}], "tenant": "b"})


def test_a_value_that_json_does_not_know_is_named_with_its_place() -> None:
    """A moment in the metadata is Invalid, as everything else that cannot be sent."""
    prepared = build_command(
        COMMANDS[ADD], OWNER, [{"content": "x", "metadata": {"seen": [{"at": datetime.now(UTC)}]}}]
    )
    with pytest.raises(Invalid, match=r"parts\.0\.metadata\.seen\.0\.at is of the type datetime"):
        encode_within_limit(prepared, lambda: canonical_json.dumps(prepared.parts))


@pytest.mark.parametrize("module", [wishes, prepared_commands])
def test_the_released_names_take_their_released_keywords(module) -> None:
    prepared = module.wished(kind=COMMANDS[ADD], target=OWNER, parts=[{"content": "x"}], key="k")
    assert module.wish_of(command=prepared.command, key="k", trace="") == prepared
    assert module.bounded(wish=prepared, write=lambda: b"{}") == b"{}"
