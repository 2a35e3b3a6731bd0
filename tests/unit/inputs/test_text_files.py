"""Text files are read if their encoding is clear, and otherwise rejected with the cause and location."""

from __future__ import annotations

import random

import pytest

from mnemolog.domain.values.errors import Malformed
from mnemolog.inputs.text_files import check_line, json_of, lines, text_of

pytestmark = pytest.mark.unit
TEXT = '{"name": "Zoë Müller"}\n{"name": "李"}'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_detectable_encodings_and_all_line_endings_are_read(encoding: str, end: str) -> None:
    """Blocks may end in the middle of a character or a line ending."""
    raw = (TEXT + "\n").replace("\n", end).encode(encoding)
    assert text_of(raw) == TEXT
    for size in (4, 5, 7):
        blocks = [raw[at : at + size] for at in range(0, len(raw), size)]
        assert "\n".join(lines(blocks)) == TEXT


def test_a_legacy_code_page_is_rejected_with_a_location_unless_it_is_specified() -> None:
    """The same byte means different letters in different code pages, so guessing is unsafe."""
    raw = TEXT.partition("\n")[0].encode("cp1252")
    with pytest.raises(Malformed, match=r"line 1 is not UTF-8 at character 13.*save it as UTF-8") as refused:
        text_of(raw)
    assert "Zo" not in str(refused.value)
    assert text_of(raw, "cp1252") == TEXT.partition("\n")[0]


@pytest.mark.parametrize(
    ("raw", "says"),
    [
        (b"\x1f\x8b\x08", "gzip"),
        (b"PK\x03\x04..", "zip"),
        (b"ab\0\0", "null characters"),
        (b'{"secret": "hidden",', "line 1"),
        ("{\u201csecret\u201d: 1}".encode(), "typographic quotation mark"),
        (b"{'secret': 'hidden'}", "single quotation mark"),
        (b'{"secret": "hidden",}', "character 21: a comma before a closing bracket"),
        (b"", "the input is empty"),
        (b"[" * 100_000, "nested too deep"),
    ],
)
def test_invalid_json_is_reported_by_its_cause_without_quoting_it(raw: bytes, says: str) -> None:
    """The file may contain a secret."""
    with pytest.raises(Malformed, match=says) as refused:
        json_of(raw)
    assert "hidden" not in str(refused.value)
    assert refused.value.__cause__ is None


def test_random_bytes_either_decode_or_raise_malformed() -> None:
    chance = random.Random(23)
    refused = 0
    marks = [b"", b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff", b"\xff\xfe\0\0", b"{", b"{\0"]
    for _ in range(2_000):
        raw = chance.choice(marks) + chance.randbytes(chance.randrange(40))
        blocks = [raw[at : at + 3] for at in range(0, len(raw), 3)]
        try:
            for number, line in enumerate(lines(blocks), 1):
                assert "\n" not in check_line(line, number)
        except Malformed:
            refused += 1
    assert 0 < refused < 2_000
