"""Run the official MCP conformance suite against `/mcp`, for the old and new protocol revisions.

The suite assumes a server with every feature. `LACKING` lists the scenarios that need unsupported features, with
reasons. The test fails if any other scenario fails, or if a listed one passes.

It needs Node 22 or newer: `npm install --global @modelcontextprotocol/conformance@0.2.0-alpha.12`.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import httpx
import pytest

from tests.support.sdk.servers import Server

pytestmark = [pytest.mark.sdk, pytest.mark.slow]

_ALWAYS = {
    "the suite's own tools, which return pictures, sound and files": """
        json-schema-2020-12 tools-call-audio tools-call-embedded-resource tools-call-image tools-call-mixed-content
        tools-call-with-progress
    """,
    "prompts and resources: what is remembered is found by the tools, and only when it is asked for": """
        prompts-get-embedded-resource prompts-get-simple prompts-get-with-args prompts-get-with-image
        resources-read-binary resources-read-text resources-templates-read
    """,
    "completion, which is for the arguments of prompts and resources": "completion-complete",
}
LACKING = {
    "2025-11-25": {
        **_ALWAYS,
        "resources to subscribe to": "resources-subscribe resources-unsubscribe",
        "questions to the client's user or model: no tool needs more than its arguments": """
            elicitation-sep1034-defaults elicitation-sep1330-enums tools-call-elicitation tools-call-sampling
        """,
        "log messages to the client, which the protocol has deprecated": "logging-set-level tools-call-with-logging",
        "sessions, which are optional: any gateway answers any request. Without one the suite only warns, and in the "
        "later revision, which has none, the same scenario passes": "server-sse-multiple-streams",
    },
    "2026-07-28": {
        **_ALWAYS,
        "questions to the client's user or model: no tool needs more than its arguments": """
            input-required-result-basic-elicitation input-required-result-basic-list-roots
            input-required-result-basic-sampling input-required-result-capability-check
            input-required-result-missing-input-response input-required-result-multi-round
            input-required-result-multiple-input-requests input-required-result-non-tool-request
            input-required-result-request-state input-required-result-result-type input-required-result-tampered-state
            input-required-result-validate-input server-stateless:sep-2575-missing-capability-http-400
            server-stateless:sep-2575-server-rejects-undeclared-capability
        """,
        "tasks, an extension for slow tools: these answer at once": """
            tasks-capability-negotiation tasks-dispatch-and-envelope tasks-lifecycle tasks-mrtr-composition
            tasks-mrtr-input tasks-request-headers tasks-request-state-removal tasks-required-task-error
            tasks-wire-fields
        """,
        "arguments repeated in headers, for proxies that route by them": "http-custom-header-server-validation",
    },
}
"""By revision and reason."""


@pytest.mark.parametrize("revision", LACKING)
def test_the_conformance_suite_has_only_the_expected_failures(
    open_server: Server, tmp_path: Path, revision: str
) -> None:
    suite = shutil.which("conformance")
    if suite is None:
        pytest.skip("no conformance suite: npm install --global @modelcontextprotocol/conformance@0.2.0-alpha.12")

    # Warm up the server: its first MCP request can be slow on a busy machine, and the suite has its own timeouts.
    ping = {"jsonrpc": "2.0", "id": 1, "method": "ping"}
    accept = {"accept": "application/json, text/event-stream"}
    httpx.post(f"{open_server.url}/mcp", json=ping, headers=accept, timeout=200, trust_env=False).raise_for_status()

    baseline = tmp_path / "lacking.yml"
    baseline.write_text("server:\n" + "".join(f"  - {name}\n" for name in " ".join(LACKING[revision].values()).split()))
    command = [suite, "server", "--url", f"{open_server.url}/mcp", "--requirements", revision]
    done = subprocess.run(
        [*command, "--expected-failures", str(baseline)], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout[-5_000:] + done.stderr[-1_000:]
    assert "passed" in done.stdout
