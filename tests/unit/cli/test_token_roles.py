"""`mnemolog tokens create` with both `--user` and `--role`."""

import json

import pytest

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("role", ["auditor", "admin", "eraser"])
def test_a_role_that_reaches_beyond_the_user_is_reported(run, role):
    created = run("tokens", "create", "--user", "mia", "--role", role, "--json")
    assert f"--user does not limit --role {role}" in created.err
    assert json.loads(created.out)["user"] == "mia"


@pytest.mark.parametrize("options", [("--role", "auditor"), ("--user", "mia", "--role", "program")])
def test_other_tokens_get_no_such_warning(run, options):
    created = run("tokens", "create", *options)
    assert (created.code, "does not limit" in created.err) == (0, False)
