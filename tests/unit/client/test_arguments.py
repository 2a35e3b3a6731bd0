"""The client converts Python values in arguments, and splits large calls into several requests."""

import subprocess
import sys
import uuid
from datetime import UTC, datetime

import pytest

from mnemolog.client import Invalid
from mnemolog.client.requests import pause
from tests.support.memory_stories import opened

pytestmark = pytest.mark.unit


@pytest.fixture(params=["sync", "async"])
def memory(request, tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    found = opened(request.param, tmp_path / "data")
    yield found
    found.close()


def test_numbers_uuids_and_times_are_stored_as_their_texts(memory):
    user, at = uuid.uuid4(), datetime(2020, 1, 2, tzinfo=UTC)
    entry = memory.add("Likes tea", user=user, key=0, created=at, metadata={"at": at})
    assert (entry.user, entry.key, entry.created, entry.metadata) == (str(user), "0", at, {"at": at.isoformat()})
    assert memory.list(user=user, where={"at": at}) == [memory.get(uuid.UUID(entry.id))] == [entry]
    said = memory.conversation(77, user=42).add("user", "Hi")
    assert memory.conversation("77", user="42").messages() == [said]
    for wrong in (None, True, 4.2, b"42", " ", "\ud800"):
        with pytest.raises(Invalid):
            memory.forget(user=wrong)
    memory.forget(user=42)
    assert [person.user for person in memory.people()] == [str(user)]


def test_the_backoff_is_capped_after_any_number_of_retries():
    assert pause(None, 5_000, 60) == pause(None, 10, 60) == 2


def test_a_call_can_exceed_the_size_limit_of_one_request(memory):
    large = [{"text": str(n), "metadata": {"file": "x" * 900_000}} for n in range(11)]
    talk = memory.conversation("chat", user="ann")
    said = talk.add_many([{"role": "user", **one} for one in large])
    assert [one.text for one in talk.messages(last=10)] == [one.text for one in said[1:]] == [*map(str, range(1, 11))]
    added = [one.id for one in memory.add_many(large, user="ann")]
    page = memory.list(limit=10)
    assert [one.id for one in page] == added[:10]
    assert [one.id for one in memory.list(after=page.next)] == added[10:]


def test_the_client_imports_no_service_code_and_a_folder_imports_no_web_framework(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    program = """
import sys
from mnemolog import Memory
print(sorted({"mnemolog.service", "pydantic", "numpy"} & set(sys.modules)))
with Memory(sys.argv[1]) as memory:
    memory.add("Likes tea", user="ann")
    print(len(memory.search("tea", user="ann")), sorted({"starlette", "mnemolog.gateway"} & set(sys.modules)))
"""
    assert subprocess.check_output([sys.executable, "-c", program, tmp_path], text=True) == "[]\n1 []\n"
