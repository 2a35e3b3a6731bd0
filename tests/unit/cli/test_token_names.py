"""`mnemolog tokens create --name`."""

import pytest

from mnemolog import Memory
from tests.support.command_line import made
from tests.support.files import find_files

pytestmark = pytest.mark.unit


def test_a_token_name_is_unique_until_the_token_is_revoked(run):
    assert made(run("tokens", "create", "--name", "Support bot", "--json"))["id"] == "Support-bot"
    assert "Support-bot" in run("tokens", "list").out
    assert "exists" in run("tokens", "create", "--name", "Support-bot").err
    assert run("tokens", "revoke", "Support-bot").code == 0
    assert run("tokens", "create", "--name", "Support-bot").code == 0
    for name in ("", "a/b", "<b>", "x" * 41):
        assert "--name must be" in run("tokens", "create", "--name", name).err


def test_a_token_name_that_contains_a_users_name_is_refused(run, data):
    with Memory(data, model="hashing") as memory:
        for user in ("ann", "maria.lopez@example.com", "Li Wei"):
            memory.add("Likes tea.", user=user)
    for options in (["Ann-laptop"], ["laptop of Maria Lopez"], ["li-wei-laptop"], ["laptop", "--user", "newcomer"]):
        refused = run("tokens", "create", "--name", *options)
        assert (refused.code, "stays in the log" in refused.err) == (2, True)
    assert not find_files(data, b"laptop")
    assert run("tokens", "create", "--name", "an-annual-planner").code == 0
