"""Prometheus' own rule engine decides when `MnemologRoleMissing` fires."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

pytestmark = [pytest.mark.unit, pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")]
RULES = Path(__file__).parents[3] / "deploy/prometheus/mnemolog.rules.yml"
REQUIRED = ("gateway", "sequencer", "projector", "retention")
OPTIONAL = ("router", "vectors", "extraction")
PARTITIONED = {"router", "sequencer", "projector", "vectors"}
ALWAYS, FOR_AN_HOUR = "1x1600", "1x60 stale"
NEXT_DAY = 1520


def scrape(name, roles, values=ALWAYS, *, reports_roles=True):
    """Return a process's series, with one sample a minute."""
    target = f'job="mnemolog", instance="{name}"'
    names = [f"up{{{target}}}", f'mnemolog_info{{{target}, version="1"}}']
    names += [f'mnemolog_role{{{target}, role="{role}"}}' for role in roles if reports_roles]
    names += [f'mnemolog_partitions{{{target}, role="{role}"}}' for role in roles if role in PARTITIONED]
    return [{"series": name, "values": values} for name in names]


def scrape_pods(roles, values=ALWAYS, **options):
    return [series for role in roles for series in scrape(role, [role], values, **options)]


@pytest.fixture
def check(tmp_path):
    """Return a function that checks which roles are reported as missing at each given minute."""
    (rule,) = [
        rule for rule in yaml.safe_load(RULES.read_text())["groups"][0]["rules"] if rule["alert"].endswith("Missing")
    ]
    (tmp_path / "rules.yml").write_text(yaml.safe_dump({"groups": [{"name": "one", "rules": [rule]}]}))

    def run(series, missing):
        checks = [
            {
                "expr": 'count by (role) (ALERTS{alertstate="firing"})',
                "eval_time": f"{minute}m",
                "exp_samples": [{"labels": f'{{role="{role}"}}', "value": 1} for role in roles],
            }
            for minute, roles in missing.items()
        ]
        test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
        file = tmp_path / "test.yml"
        file.write_text(yaml.safe_dump({"rule_files": ["rules.yml"], "evaluation_interval": "1m", "tests": [test]}))
        done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)  # noqa: S607
        assert done.returncode == 0, done.stdout + done.stderr

    return run


@pytest.mark.parametrize("gone", REQUIRED)
def test_a_required_role_is_reported_until_it_returns(check, gone):
    series = scrape_pods({*REQUIRED} - {gone}) + scrape_pods([gone], FOR_AN_HOUR) + scrape("new", [gone], "_x1530 1x70")
    check(series, {63: [], 67: [gone], NEXT_DAY: [gone], 1535: []})


def test_optional_roles_are_reported_for_a_day(check):
    series = scrape_pods(REQUIRED) + scrape_pods(OPTIONAL, FOR_AN_HOUR)
    check(series, {63: [], 67: OPTIONAL, 1490: OPTIONAL, NEXT_DAY: []})


def test_of_the_roles_that_never_started_only_the_required_ones_are_reported(check):
    check(scrape_pods(["projector", "sequencer"]), {10: ["gateway", "retention"]})


def test_a_single_server_is_never_reported_even_if_it_is_down(check):
    up, *others = scrape("server", ["sequencer", "projector", "vectors"], FOR_AN_HOUR, reports_roles=False)
    check([up | {"values": "1x60 0x60"}, *others], {30: [], 100: []})


def test_processes_of_an_earlier_release_count_during_an_upgrade(check):
    old = scrape_pods(["gateway", "sequencer", "retention"], reports_roles=False)
    check(
        scrape_pods(["projector"]) + old + scrape_pods(["router"], FOR_AN_HOUR, reports_roles=False),
        {30: [], 70: ["router"]},
    )
