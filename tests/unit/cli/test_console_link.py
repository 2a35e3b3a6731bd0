"""`mnemolog console` prints a link that a browser can open."""

from __future__ import annotations

import pytest

from mnemolog.cli.main import main

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("host", "shown"),
    [("0.0.0.0", "127.0.0.1"), ("::", "[::1]"), ("::0", "[::1]"), ("::1", "[::1]"), ("localhost", "localhost")],  # noqa: S104
)
def test_a_gateways_link_never_names_a_wildcard_address(host, shown, tmp_path, monkeypatch, capsys):
    for name, value in {"RUNTIME": "kafka", "KAFKA": "kafka.invalid:9092", "HOST": host}.items():
        monkeypatch.setenv(f"MNEMOLOG_{name}", value)

    assert main(["console", "--tenant", "acme", "--data", str(tmp_path)]) == 0
    assert capsys.readouterr().out.startswith(f"http://{shown}:8080/console#once=")
