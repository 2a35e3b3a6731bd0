"""Options that exclude or need each other. Each clause of a check has a case that it alone refuses, or accepts."""

import pytest

from tests.support.command_line import bring
from tests.support.sample_commands import add_memory


@pytest.mark.parametrize(
    ("options", "refusal"),
    [
        (["--agent", "bot"], "--agent requires --user"),
        (["--user", ""], "--user must not be empty"),
        (["--user", "ann", "--stream", "acme/memory/1"], "not both"),
        (["--user", "ann", "--agent", "bot"], None),
        (["--user", "", "--agent", "bot"], None),
        (["--user", "ann"], None),
        (["--stream", "acme/memory/1"], None),
    ],
)
def test_audit_export(run, data, tmp_path, options, refusal):
    bring(data, add_memory())
    result = run("audit", "export", str(tmp_path / "export"), "--tenant", "acme", *options)
    assert refusal in result.err if refusal else result.code == 0
    assert (tmp_path / "export").exists() == (refusal is None)


@pytest.mark.parametrize("options", [["--limit", "5"], ["--after", "1"], ["--order", "newest"], ["--follow"]])
def test_a_count_of_events_takes_no_paging(run, data, options):
    bring(data, add_memory())
    assert "no --limit, --after, --order or --follow" in run("events", "--count-by", "type", *options).err


@pytest.mark.parametrize("rule", ["7", "=7", "paid=", "paid=soon", "paid=-1"])
def test_a_retention_rule_needs_a_type_and_its_days(run, rule):
    assert "must be a type and its days" in run("retention", "set", f"--event-days={rule}").err
