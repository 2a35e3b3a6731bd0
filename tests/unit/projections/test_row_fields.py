"""Exports and replays choose a row's fields by hand-written lists, so each field of the views must be classified here.

Otherwise, a new internal field would appear in users' exports, and a new timestamp would appear as a bare number.
"""

import asyncio
import re
from pathlib import Path
from typing import get_type_hints

import pytest

from mnemolog.audit.log_reader import AuditSubject
from mnemolog.audit.past import rows
from mnemolog.audit.past.state_at import Moment, ReplayPlan, replay_state
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.queries import EventRow, MemoryRow, MessageRow, SessionRow, SpaceRow
from mnemolog.domain.values.times import to_text
from mnemolog.domain.values.view_ops import Put
from mnemolog.projections import person_export
from mnemolog.projections.projector import project
from tests.support.given import NOON
from tests.support.histories import Told
from tests.support.logs import read_facts

pytestmark = pytest.mark.unit
PACKAGE = Path(__file__).parents[3] / "mnemolog"
ROW_TYPES = {"memory": MemoryRow, "message": MessageRow, "space": SpaceRow, "session": SessionRow, "event": EventRow}

CONTENT = {
    *("id", "agent", "content", "metadata", "key", "retired", "successor", "conversation", "learned", "pinned"),
    *("group", "role", "name", "title", "given", "question", "command", "withdrawn", "undo"),
    *("description", "llm_model_name", "llm_base_url", "custom_instructions", "deduplication_key"),
    *("space", "participants", "lifecycle_strategies", "version", "named", "sequence", "body", "type", "emitter"),
    *("system", "cloudevent"),
}
"""Exports and replays show these fields."""
TIMES = {"created", "updated", "expires", "occurred"}
"""Exports and replays show these fields as text."""
ORIGINAL_TIMES = {"known", "said"}
"""An export shows these as `created`. A replay shows them as text."""
REPLAY_ONLY = {
    *("invoker", "user", "number", "extraction_due", "kept", "regenerated", "writer", "editor", "stored"),
    *("piece", "seen_by", "partly", "unread", "learn", "learner", "forgotten", "outdated", "closed", "delayed"),
    "dated",
}
INTERNAL = {"ordinal", "source", "text_version", "touched", "moved", "original", "base"}


@pytest.fixture(scope="module")
def history():
    return asyncio.run(Told(1, partitions=1).more(150))


@pytest.fixture(scope="module")
def written_fields(history):
    """Return the names of the fields that the views write, by kind of row. The row types omit internal fields."""
    fields = {}
    for record in asyncio.run(read_facts(history.log)):
        if record.value and "stream" in record.headers:
            for put in (op for op in project(decode_fact(record)) if isinstance(op, Put)):
                fields.setdefault(put.key.split("/")[-2], set()).update(put.fields)
    return fields


def test_every_field_of_a_row_is_classified(written_fields):
    fields = {name for kind, row in ROW_TYPES.items() for name in (*get_type_hints(row), *written_fields[kind])}
    assert fields - {"deleted"} == CONTENT | TIMES | ORIGINAL_TIMES | REPLAY_ONLY | INTERNAL, (
        "Add a new field to one of this file's sets. Unless it is CONTENT, also add it to the lists at the top of "
        "projections/person_export.py and mnemolog/audit/past/rows.py."
    )


def test_an_export_shows_content_and_times_and_nothing_else():
    row = dict.fromkeys(CONTENT | REPLAY_ONLY | INTERNAL, 1)
    assert person_export._export_row(row).keys() == CONTENT

    for name in TIMES | ORIGINAL_TIMES:
        exported = person_export._export_event({"body": {}, "created": 1, name: NOON})
        assert to_text(NOON) in exported.values(), name
        assert not any(isinstance(value, int) for value in exported.values()), name


def test_a_replay_shows_every_field_that_is_not_internal():
    times = TIMES | ORIGINAL_TIMES | {"stored", "dated"}
    row = dict.fromkeys(CONTENT | REPLAY_ONLY | INTERNAL, 1) | dict.fromkeys(times, NOON)
    shown = rows.PastRow("memory", "key", row).to_json()
    assert shown.keys() == {"kind"} | row.keys() - INTERNAL
    assert {name for name, value in shown.items() if value == to_text(NOON)} == times
    assert set(rows._OWN_TIME_FIELDS) == ORIGINAL_TIMES | {"occurred"}


@pytest.mark.parametrize("rounds", [50, 100, 150])
def test_outlines_select_the_same_rows_as_whole_rows(rounds):
    """A field that decides whether a row is shown must be in `_OUTLINE_FIELDS`, or only long answers would be wrong."""
    log = asyncio.run(Told(rounds, partitions=1).more(rounds)).log

    def list_keys(keeping):
        state = asyncio.run(replay_state(log, AuditSubject(), ReplayPlan(1, Moment(), project, keeping)))
        return [row.key for row in state.rows]

    assert list_keys(rows.Keeping(0)) == list_keys(rows.EVERYTHING) != []


def test_outlines_have_every_field_that_the_audits_read_by_name():
    """The exceptions are only read from whole rows."""
    sources = [path for folder in ("audit", "service/audit", "cli/audit") for path in (PACKAGE / folder).rglob("*.py")]
    text = "".join(path.read_text("utf-8") for path in sources)
    read_fields = set(re.findall(r"""\.fields(?:\[|\.get\()["'](\w+)""", text))
    assert read_fields - rows._OUTLINE_FIELDS == {"session", "content", "system"}
