"""The names that the change feed gives to the items of the log."""

import pytest

from mnemolog.service.audit.meaning import name_item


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
