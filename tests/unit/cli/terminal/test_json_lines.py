"""JSON Lines files from editors and spreadsheets parse to the same objects, or fail with one clear error."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from typing import Any

import pytest

from mnemolog.cli.terminal.json_lines import Document, documents

pytestmark = pytest.mark.unit
OBJECTS: list[Any] = [{"a": 'say "hi"', "b": [1, 2.5]}, {"a": "ü, // no comment"}, {"a": None}]
LINES = [json.dumps(one, ensure_ascii=False) for one in OBJECTS]


def read(text: str) -> list[Document]:
    return list(documents(iter(text.split("\n"))))


@pytest.mark.parametrize(
    "saved",
    [
        "\n".join,
        "\n\n".join,
        ",\n".join,
        lambda lines: "# March\n" + "\n// more\n".join(lines),
        lambda lines: "```json\n" + "\n".join(lines) + "\n```",
        lambda lines: "[" + ",".join(lines) + "]",
        lambda lines: "[\n" + ",\n".join(lines) + ",\n]\n",
        lambda lines: "\n".join(json.dumps(json.loads(line), indent=2) for line in lines),
        lambda lines: json.dumps([json.loads(line) for line in lines], indent="\t"),
        lambda lines: "[" + ",\n".join(lines) + "]",
        lambda lines: "\n".join('"' + line.replace('"', '""') + '";;' for line in lines),
    ],
)
def test_every_file_layout_gives_the_same_objects(saved: Callable[[list[str]], str]) -> None:
    assert [(one.value, one.why) for one in read(saved(LINES))] == [(value, "") for value in OBJECTS]


def test_an_object_may_continue_on_a_line_that_starts_with_a_brace() -> None:
    """A single JSON object may span several lines."""
    (one,) = read('{"results": [{"id": 1},\n{"id": 2}]}')
    assert one.value == {"results": [{"id": 1}, {"id": 2}]}


def test_each_object_is_returned_with_its_line_number() -> None:
    assert [one.line for one in read("\n[\n{},\n\n{}]")] == [3, 5]
    assert [one.line for one in read("# title\n{}\n\n{}")] == [2, 4]


def test_an_invalid_line_is_reported_and_the_others_are_read() -> None:
    title, good, broken, last = read('Commands of March\n{}\n{"a": 1\n{}')
    assert (good.value, last.value) == ({}, {})
    assert title.why.startswith("the line is not valid JSON in line 1")
    assert "line 3" in broken.why


def test_an_error_in_an_array_is_reported_once_and_rejects_the_whole_file() -> None:
    """The rest of the array cannot be parsed after the error."""
    (one,) = read('[\n{"a": 1},\n{"a": \u201cb\u201d},\n{"a": 3}\n]')
    assert one.value is None
    assert "line 3, character 7: a typographic quotation mark" in one.why
    assert "the whole file was skipped" in one.why
    assert "unterminated array" in read('[\n{"a": 1}')[0].why


def test_random_input_yields_either_objects_or_errors() -> None:
    chance = random.Random(5)
    pieces = [*"[]{},:\n\"'#/\\ ", "null", "1e999", "NaN", '"a"', '{"a":1}', "\ud800", "[" * 300]
    for _ in range(3_000):
        text = "".join(chance.choice(pieces) for _ in range(chance.randrange(12)))
        for one in read(text):
            assert 1 <= one.line <= text.count("\n") + 1
            assert not one.why or one.value is None
