"""Tests for selecting the part of a text that is embedded."""

from __future__ import annotations

import pytest

from mnemolog.domain.ports.storage import embedded_part

pytestmark = pytest.mark.unit


def test_ordinary_text_is_embedded_unchanged() -> None:
    for text in (
        "",
        "likes tea",
        "word " * 1_600,
        "私は寿司が大好きです。" * 50,
        f"see https://example.org/{'a' * 50}",
    ):
        assert embedded_part(text) == text


def test_base64_data_is_shortened_to_leave_room_for_the_words() -> None:
    picture = "iVBORw0KGgo" * 10_000
    lines = "\r\n".join(picture[at : at + 76] for at in range(0, len(picture), 76))
    for one in (picture, lines):
        found = embedded_part(f"Look: data:image/png;base64,{one} that is Ann")
        assert found == f"Look: data:image/png;base64,{picture[:60]} that is Ann"
    assert embedded_part(f"Log: {'a.b-' * 100} and so on") == f"Log: {'a.b-' * 25} and so on"


def test_only_the_beginning_of_a_very_long_text_is_embedded() -> None:
    assert embedded_part("word " * 800_000) == "word " * 1_600
