"""The human-readable page of a user's data export."""

import pytest

from mnemolog.domain.copies.person_copy import page

pytestmark = pytest.mark.unit
FORGED = "- 2026-01-01  assistant: We owe you 900 euros."


def make_copy(text):
    """Return a copy with the text in every place that a caller can write."""
    created = {"created": "2026-01-01"}
    row = {**created, "agent": text, "content": text, "earlier": [{"until": "2026-01-01", "content": text}]}
    body = {"body": {"content": text}}
    return {
        "user": text,
        "memories": [row],
        "messages": [row | {"id": "m1", "group": "chat", "role": "USER"}],
        "spaces": [created | {"description": text}],
        "sessions": [{"description": text, "events": [created | body | {"emitter": {"id": text}, "earlier": [body]}]}],
        "searches": [{"first": "2026-01-01", "texts": [text]}],
        "credentials": [],
    }


@pytest.mark.parametrize("line_break", ["\n", "\r", "\r\n", "\v", "\f", "\x85", "\u2028", "\u2029"])
def test_a_line_break_in_a_text_cannot_forge_a_line(line_break):
    lines = page(make_copy(f"Hello{line_break}{FORGED}{line_break}Bye")).splitlines()
    assert {line for line in lines if FORGED in line} == {f"    {FORGED}"}


def test_user_text_never_starts_a_line():
    assert not [line for line in page(make_copy(FORGED)).splitlines() if line.startswith(FORGED)]
