"""How `add_many` divides memories among requests, and what a repeated request does."""

from __future__ import annotations

from pathlib import Path

import pytest

from mnemolog.client import Memory, requests
from mnemolog.client.errors import Invalid

pytestmark = pytest.mark.unit


def test_each_request_is_limited_in_count_and_size() -> None:
    """An oversized text is sent in its own request, because the server accepts up to 4 MiB."""
    sizes = [10] * 250 + [400_000] * 5 + [2_000_000, 10]
    asked = list(requests.add_many([{"text": "x" * size} for size in sizes], "ann", "assistant"))
    lists = [request.body["memories"] for request in asked if request.body]
    assert [len(one["text"]) for several in lists for one in several] == sizes
    assert max(map(len, lists)) == 100
    assert all(
        len(several) == 1 or len(request.content) < 1.1 * (1 << 20)
        for several, request in zip(lists, asked, strict=True)
    )
    assert len(lists) <= 8


def test_a_misspelt_field_is_refused_before_anything_is_sent() -> None:
    with pytest.raises(Invalid, match="txt"):
        list(requests.add_many([{"text": "x"}] * 150 + [{"txt": "y"}], "ann", "assistant"))


def test_guarantee_3_a_retried_request_adds_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path / "data") as memory:
        memory.add("likes tea", user="ann", key="drink")
        some = [{"text": "a"}, {"text": "likes gin", "key": "drink", "expected": 0}, {"text": "b"}]
        (request,) = requests.add_many(some, "ann", "assistant")
        first, again = memory.send(request), memory.send(request)
        assert [entry.text for entry in first.entries] == ["a", "b"]
        assert first.entries == again.entries
        assert str(first.refused) == str(again.refused)
        assert len(memory.list(user="ann")) == 3
