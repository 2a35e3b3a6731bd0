"""Quick, seeded fuzzing of our own parsers with mutated samples.

Each input must give a value or the parser's declared error, and must not hang.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mnemolog.audit.transfer import list_file
from mnemolog.audit.transfer.export import ExportManifest
from mnemolog.domain.events import cloud_event
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.integrity.signatures import read_grant
from mnemolog.domain.values import condition_parser
from mnemolog.domain.values.errors import Malformed
from mnemolog.gateway.sap.odata import parse_filter
from mnemolog.inputs.text_files import json_of
from mnemolog.producers import Invalid
from mnemolog.producers.prepared_commands import parsed
from mnemolog.producers.signing import KeyFile
from mnemolog.service.errors import ServiceError
from tests.support.mutation import PIECES, changed
from tests.support.signing import granted

pytestmark = pytest.mark.unit
FIELDS = {"agentID": "agent", "invokerID": "invoker", "content": "content", "metadata": "metadata"}
COMMAND = {
    "type": "memory.add-memory.v1",
    "target": {"agent": "a", "invoker": "i"},
    "parts": [{"content": "text", "metadata": {"n": 1.5}}],
    "key": "k",
}
EVENT = {
    "specversion": "1.0",
    "id": "e",
    "type": COMMAND["type"],
    "source": "s",
    "data": {"target": COMMAND["target"], "parts": COMMAND["parts"]},
}
MANIFEST = {"format": "mnemolog/export/1", "created": "2026-12-18T00:00:00.000000Z", "chosen": {}, "facts": 3}
ERASURES = [
    {"format": "mnemolog/erasures/1", "created": "2026-12-18T00:00:00.000000Z"},
    {"how": "erased", "stream": "acme/memory/x", "subject": "x", "links": ["00ff"]},
    {"lines": 1},
]
KEY = {"id": "k-1", "tenant": "acme", "actor": "agent/x", "key": "ab" * 32, "grant": "{}", "url": "http://127.0.0.1:1"}
PIECES += [b" and ", b" or ", b"(", b")", b" eq ", b"contains(", b"$gte", b"$in", b"\r", b"\n", b"[" * 300]


def of_json(read: Callable[[Any], object]) -> Callable[[bytes, Path], object]:
    """Return a reader that parses JSON first, and then calls `read`."""
    return lambda raw, _: read(canonical_json.loads(raw))


def erasures(raw: bytes, folder: Path) -> object:
    (folder / "list").write_bytes(raw)
    return list_file.read(folder / "list")


def check_grant(raw, _):
    if read_grant(raw.decode("latin-1")) is None:
        raise Malformed


def condition(asked: object) -> object:
    return condition_parser.parse(asked).holds({"a": {"b": 3}, "c": "x"}) if isinstance(asked, dict) else None


PARSERS: dict[str, tuple[bytes, Callable[[bytes, Path], object], tuple[type[Exception], ...]]] = {
    "a published command": (json.dumps(COMMAND).encode(), of_json(parsed), (Invalid, ValueError)),
    "a CloudEvent": (json.dumps(EVENT).encode(), of_json(cloud_event.read), (Malformed, ValueError)),
    "a condition": (
        b'{"a.b": {"$gte": 1, "$in": [1, 3]}, "$or": [{"c": "x"}, {"t": {"lt": "2026-01-01T00:00Z"}}]}',
        of_json(condition),
        (ValueError,),
    ),
    "a filter": (
        b"agentID eq 'a''b' and contains(content,'x') and invokerID eq 'i'",
        lambda raw, _: parse_filter(raw.decode("utf-8", "replace"), FIELDS),
        (ServiceError,),
    ),
    "a key file": (json.dumps(KEY).encode(), lambda raw, _: KeyFile(json_of(raw)), (Malformed, Invalid)),
    "a grant": (granted().encode(), check_grant, (Malformed,)),
    "an export's manifest": (json.dumps(MANIFEST).encode(), lambda raw, _: ExportManifest.parse(raw), (Malformed,)),
    "a list of erasures": (b"".join(json.dumps(one).encode() + b"\n" for one in ERASURES), erasures, (Malformed,)),
}


@pytest.mark.parametrize("rounds", [600, 20_000])
@pytest.mark.parametrize("name", PARSERS)
def test_mutated_input_is_parsed_or_raises_only_the_declared_errors(name: str, rounds: int, tmp_path: Path) -> None:
    sample, read, refusals = PARSERS[name]
    read(sample, tmp_path)
    chance, refused = random.Random(f"{name} {rounds}"), 0
    for _ in range(rounds):
        raw = changed(sample, chance)
        try:
            read(raw, tmp_path)
        except refusals:
            refused += 1
        except Exception as error:
            message = f"{name}: {raw!r}"
            raise AssertionError(message) from error
    assert refused
