"""The names that the change feed gives to the items of the log."""

from types import SimpleNamespace

import pytest

from mnemolog.domain.erasure.ranges import Erased
from mnemolog.service.audit.meaning import find_meaning, name_item


@pytest.mark.parametrize(
    ("stream", "subject", "item"),
    [
        ("acme/group/1", "1", "conversation"),
        ("acme/group/1", "message/2", "message"),
        ("acme/session/1", "1", "session"),
        ("acme/session/1", "event/7", "event"),
        ("acme/memory/1", "1", "memory"),
    ],
)
def test_an_item_has_the_name_that_users_know(stream, subject, item):
    assert name_item(stream, subject) == item


@pytest.mark.parametrize(
    ("kind", "subjects", "counts"),
    [
        ("memory", ["1", "1"], {"memories": 1}),
        ("group", ["message/2", "message/2", "message/3"], {"conversations": 1, "messages": 2}),
        ("session", ["1", "event/0", "event/1"], {"sessions": 1, "events": 2}),
        ("space", ["1"], {"spaces": 1}),
        ("owner", ["1"], {}),
    ],
)
def test_an_erasure_counts_each_item_once_and_leaves_out_bookkeeping(kind, subjects, counts):
    entry = SimpleNamespace(stream=f"acme/{kind}/1", subject="1", expired=False)
    erasure = Erased.model_construct(took=[SimpleNamespace(subject=subject) for subject in subjects], ended=True)
    assert find_meaning(entry, erasure, is_deleted=False)["counts"] == counts
