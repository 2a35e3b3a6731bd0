"""A failed write says that it may have been stored if any attempt was undecided, and names the key for a retry."""

import json
import re
from urllib.parse import unquote

import pytest

from mnemolog import Memory
from mnemolog.client import NotAllowed, Unavailable, requests
from mnemolog.client.attempts import NotSent
from mnemolog.client.http_transport import HttpTransport
from mnemolog.client.requests import HttpAnswer
from mnemolog.domain.values import errors

pytestmark = pytest.mark.unit
REFUSAL = json.dumps({"detail": "command 7 was not stored: the disk is full"}).encode()
FULL = HttpAnswer(503, REFUSAL, retry_after=600)
LATE = HttpAnswer(504, b"{}")


@pytest.fixture
def server(monkeypatch):
    """Return a client, a list of the answers that it will get, and the keys that it has sent."""
    answers, keys = [], []

    def send(_, request):
        keys.append(unquote(request.key))
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return answer

    monkeypatch.setattr(HttpTransport, "send", send)
    with Memory("http://mocked", token="made-up") as memory:
        memory._answered = True
        yield memory, answers, keys


def read_key(raised):
    assert "not stored" not in str(raised.value)
    return re.search(r"may have been stored .* idempotency_key='(.*)'", str(raised.value))[1]


@pytest.mark.parametrize("key", [None, "order 7/ü"])
@pytest.mark.parametrize(
    "script",
    [
        [LATE, FULL],
        [errors.Unavailable("timed out"), HttpAnswer(429, REFUSAL, retry_after=600)],
        [HttpAnswer(503, b"upstream reset"), HttpAnswer(401, REFUSAL)],
        [HttpAnswer(503, REFUSAL, retry_after=600, is_retry=True)],
    ],
)
def test_guarantee_3_a_refused_retry_names_the_key_of_the_undecided_attempt(server, script, key):
    memory, answers, keys = server
    answers += script
    with pytest.raises((Unavailable, NotAllowed), match="the disk is full") as raised:
        memory.session("order", user="ann").add("paid", idempotency_key=key)
    assert {read_key(raised)} == set(keys)


def test_the_key_of_a_long_call_covers_its_earlier_batches(server):
    memory, answers, keys = server
    answers += [HttpAnswer(200, b'{"items": [], "next": null}'), LATE, FULL]
    with pytest.raises(Unavailable) as raised:
        memory.conversation("chat", user="ann").add_many([{"role": "user", "text": "Hi"}] * (requests.MOST_AT_ONCE + 1))
    assert keys == [key := read_key(raised), f"{key}\n1", f"{key}\n1"]


def test_neither_a_read_nor_a_write_that_was_always_refused_may_have_been_stored(server):
    memory, answers, _ = server
    answers += [NotSent("no connection"), FULL, LATE, FULL]
    for call in (memory.add, memory.search):
        with pytest.raises(Unavailable, match=r"the disk is full$"):
            call("tea", user="ann")
