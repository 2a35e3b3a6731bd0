"""A folder stores an answer's sources in a packed form, and every reader gets the original bytes back."""

import json
import sqlite3
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.domain.values.given_packing import pack_given, unpack_given
from tests.support.files import find_files

pytestmark = pytest.mark.unit
ENTRY = b'{"id":"01a2b918-2659-84a1-b820-f6bdeaae3d21","version":1}'
PLAIN = b'{"given":[%s,%s]}' % (ENTRY, ENTRY)
PACKED = b'{"given":\x01Q6hINEqyNLTQNTIztdS1MEk01E2yMDLQTTNLSklNTEw1TjHCaQapOmMB;}'
ANSWER = "An answer about zebras."


def test_the_packed_source_format_stays_readable():
    assert unpack_given(PACKED) == PLAIN


@given(st.lists(st.sampled_from([b'"given":', b"\x01", b";", b"AA==", PLAIN, PACKED, ENTRY]) | st.binary(max_size=3)))
def test_packing_round_trips_any_bytes(pieces):
    assert unpack_given(pack_given(b"".join(pieces))) == b"".join(pieces)


def test_a_damaged_packed_source_list_fails_to_parse_as_json():
    with pytest.raises(ValueError, match="Expecting value"):
        json.loads(unpack_given(PACKED[:20] + b";}"))


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """Return a folder with one answer that was given twenty memories."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path / "memory") as memory:
        entries = memory.add_many([{"text": f"Note {number}"} for number in range(20)], user="ann")
        memory.conversation("chat", user="ann").add("assistant", ANSWER, given=entries)
    return tmp_path / "memory"


def execute(folder, sql, *values):
    with closing(sqlite3.connect(folder / "mnemolog.db", isolation_level=None)) as database:
        return database.execute(sql, values).fetchall()


def export_answer(folder):
    with Memory(folder) as memory:
        (answer,) = memory.export(user="ann")["messages"]
    return answer["content"], answer["given"]


def test_packed_source_lists_are_smaller_than_their_ids_and_still_verify(folder):
    for table, column in (("commands", "value"), ("facts", "value"), ("view_rows", "fields")):
        sql = f"SELECT length({column}) FROM {table} WHERE instr({column}, 'zebras')"  # noqa: S608 -- ours
        ((size,),) = execute(folder, sql)
        assert size < 20 * len(ENTRY)
    assert len(export_answer(folder)[1]) == 20
    assert main(["audit", "verify", "--data", str(folder)]) == 0


def test_packing_shrinks_the_database_file_for_answers_of_mixed_lengths(tmp_path, monkeypatch):
    """A smaller row saves nothing if it still takes a whole page, so the test measures the file size."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    def measure_file(name):
        with Memory(tmp_path / name) as memory:
            entries = memory.add_many([{"text": f"Note {number}"} for number in range(20)], user="ann")
            for length in range(100, 3_100, 75):
                memory.conversation("chat", user="ann").add("assistant", "a" * length, given=entries)
        return (tmp_path / name / "mnemolog.db").stat().st_size

    packed_bytes = measure_file("packed")
    monkeypatch.setattr("mnemolog.domain.values.given_packing._pack_list", lambda match: match[0])
    # The ratio is about 0.87. It varies by a page or two, because random ids determine where pages split.
    assert packed_bytes / measure_file("plain") < 0.92


@pytest.mark.parametrize("lost_tables", [["view_rows"], ["facts", "view_rows"], ["facts", "commands"]])
def test_a_repair_recovers_the_source_list_from_any_single_copy(folder, lost_tables):
    before = export_answer(folder)
    for table in lost_tables:
        column, kind = ("fields", "TEXT") if table == "view_rows" else ("value", "BLOB")
        sql = f"UPDATE {table} SET {column} = CAST(replace({column}, char(1), 'x') AS {kind})"  # noqa: S608 -- ours
        execute(folder, sql)
    main(["repair", str(folder.with_name("repaired")), "--data", str(folder)])
    assert export_answer(folder.with_name("repaired")) == before


def test_guarantee_7_a_packed_answers_text_is_searchable_on_disk_until_erased(folder):
    assert find_files(folder, ANSWER.encode())
    with Memory(folder) as memory:
        memory.conversation("chat", user="ann").delete()
    assert not find_files(folder, ANSWER.encode(), b'"given":')
