import json
import tracemalloc

import pytest

from mnemolog.cli.terminal.output_file import write_json
from mnemolog.domain.values.errors import Unavailable

DOCUMENT = {"text": "one\ntwo \x9b \N{ROCKET}", "items": [1, {"empty": []}]}


def test_json_is_indented_and_only_standard_output_escapes_control_characters(tmp_path, capsys):
    write_json(tmp_path / "out.json", DOCUMENT)
    write_json(None, DOCUMENT)

    expected = json.dumps(DOCUMENT, ensure_ascii=False, indent=2) + "\n"
    assert (tmp_path / "out.json").read_text("utf-8") == expected
    assert capsys.readouterr().out == expected.replace("\x9b", "\\u009b")


def test_a_large_document_is_written_without_holding_its_text(tmp_path):
    document = ["\N{ROCKET}" + "x" * 10_000] * 500
    tracemalloc.start()
    try:
        write_json(tmp_path / "out.json", document)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < (tmp_path / "out.json").stat().st_size / 5


def test_a_file_that_cannot_be_written_is_reported(tmp_path):
    with pytest.raises(Unavailable, match=r"out\.json cannot be written"):
        write_json(tmp_path / "missing" / "out.json", DOCUMENT)
