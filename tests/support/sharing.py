"""A store with shared memories for the tests of a module. Each test has a tenant of its own."""

import pytest

from mnemolog import Memory


@pytest.fixture(scope="module")
def shared_folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shared")
    with Memory(folder, model="hashing", settings={"shared": True}):
        yield folder


@pytest.fixture
def memory(shared_folder, tenant):
    with Memory(shared_folder, model="hashing", tenant=tenant) as opened:
        yield opened


def tell_people(memory, rule, text, count):
    """Store an answer that cites `rule` for each of `count` users, and return the answers."""
    messages = [{"role": "user", "text": "Who books my trip?"}, {"role": "assistant", "text": text, "given": [rule]}]
    return [memory.conversation("trip", user=f"person-{number}").add_many(messages)[1] for number in range(count)]
