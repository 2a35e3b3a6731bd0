"""The clients' result decoder works with older and newer servers."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from mnemolog.client import Unavailable, requests
from mnemolog.client.decoding import decode
from mnemolog.client.learning import Dropped, Learned
from mnemolog.client.models import Given, Message, Version

pytestmark = pytest.mark.unit
OLDEST_MESSAGE = {"id": "1", "role": "user", "text": "", "metadata": {}, "created": "2026-01-02T03:04:05Z", "number": 0}


def test_fields_that_an_older_server_omits_get_their_defaults() -> None:
    """An optional field without a default becomes None."""
    assert decode(Message, OLDEST_MESSAGE) == Message("1", "user", "", {}, datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC), 0)
    assert decode(Version, {"version": 1, "text": "a", "changes": []}) == Version(1, "a", None, None, [])


def test_fields_and_values_added_by_a_newer_server_are_accepted() -> None:
    given = [{"id": "2", "version": 3, "weight": 0.5}]
    message = decode(Message, OLDEST_MESSAGE | {"role": "critic", "mood": {"calm": True}, "given": given})
    assert (message.role, message.given) == ("critic", [Given("2", 3)])
    learned = decode(Learned, {"dropped": [{"text": "a", "reason": "boring", "score": 1}]})
    assert learned.dropped == [Dropped("a", "boring")]


@pytest.mark.parametrize("body", [b"", b"[]", b'"ok"', b"{}", b'{"id": "1", "created": 5}'])
def test_a_response_from_another_kind_of_server_suggests_checking_the_address(body: bytes) -> None:
    with pytest.raises(Unavailable, match="check its address"):
        requests.get_message("1").result(requests.HttpAnswer(200, body))
