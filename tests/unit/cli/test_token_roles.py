"""The roles and limits of `mnemolog tokens create` and `clients create`, and how the lists show them."""

import json

import pytest

from mnemolog.domain.aggregates.access import token_rights

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    "command",
    [
        *(f"tokens create --user mia --role {role}" for role in ("program", "auditor", "admin", "eraser")),
        *(f"{kind} create --role reader --role appender" for kind in ("tokens", "clients")),
        *(f"{kind} create --role appender --role admin" for kind in ("tokens", "clients")),
        "tokens create --role reader --role eraser",
        *(f"tokens create --role publisher --role {role}" for role in ("reader", "auditor")),
        "tokens create --agent judge --role admin",
        "tokens create --user mia --role reader --role auditor",
    ],
)
def test_contradictory_options_create_no_credential(run, command):
    refused = run(*command.split())
    assert (refused.code, "cannot be combined" in refused.err) == (2, True)
    assert json.loads(run(command.split()[0], "list", "--json").out) == []


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("tokens create", "rights=program  since"),
        ("tokens create --user mia --role reader", "rights=person  limit=reader  since"),
        ("tokens create --role appender --agent judge", "rights=program  limit=appender  agent=judge  since"),
        ("tokens create --role reader --role auditor", "rights=auditor  limit=reader  since"),
        ("tokens create --role publisher --role appender", "rights=program  limit=appender,publisher  since"),
        ("clients create", "rights=program  since"),
        ("clients create --role admin", "rights=admin,program  since"),
        ("clients create --role appender", "rights=program  limit=appender  since"),
    ],
)
def test_the_list_shows_every_right_and_limit(run, command, shown):
    assert run(*command.split()).code == 0
    assert shown in run(command.split()[0], "list").out


def test_a_users_token_that_was_stored_with_roles_only_reaches_that_user():
    assert token_rights("mia", ["auditor", "admin", "eraser", "program"]) == {"person"}
