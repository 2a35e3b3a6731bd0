"""`/`, `/health/live`, `/health/ready` and `/metrics`: the process's liveness, readiness and metrics.

The metrics are totals across all tenants, so tenants' credentials are not accepted: they would reveal how much others
write (guarantee 8). The operator sets a separate token for them.
"""

from __future__ import annotations

from html import escape
from typing import Any, NotRequired

from starlette.responses import HTMLResponse, Response
from typing_extensions import TypedDict

from mnemolog.gateway.auth.authentication import refuse_foreign
from mnemolog.gateway.call import Call
from mnemolog.gateway.console import files
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.checks import Check
from mnemolog.service.errors import Failure
from mnemolog.service.health import collect_problems, find_worst, has_metrics_token

_TEXT = "text/plain; version=0.0.4; charset=utf-8"
CLOSED = {
    "content-security-policy": "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'",
    "cache-control": "no-store",
}
"""Headers for pages that load no other resources."""
_HOME = """\
<!doctype html>
<html lang="en">
<meta charset="utf-8"><meta name="viewport" content="width=device-width">{again}
<title>mnemolog</title>
<style>
:root {{ color-scheme: light dark; font: 1rem/1.5 system-ui, sans-serif }}
body {{ max-width: 40rem; margin: 4rem auto; padding: 0 1rem }}
code {{ font-size: 0.95em }}
</style>
<h1>mnemolog</h1>
<p>Memory for AI agents.</p>
{said}
<ul>
<li><a href="docs">API reference</a>: every route, with its fields</li>
<li><a href="openapi.json">OpenAPI document</a>, for programs</li>
<li><a href="asyncapi.json">AsyncAPI document</a>, for publishers and consumers</li>
<li><a href="health/ready">Readiness check</a>, for programs</li>
</ul>
<p>A credential is needed for the rest. On the server&rsquo;s machine <code>mnemolog tokens create</code> makes one.</p>
</html>
"""


class HealthCheck(TypedDict):
    """The health of one component that the server depends on. Its `status` is `well`, `watch` or `broken`.

    A model is `unused` if no problem is known, but this server has not called it yet.
    """

    name: str
    label: str
    status: str
    text: str
    unused: NotRequired[bool]


class HealthVerdict(TypedDict):
    """A summary of how the most severe problem affects agents."""

    status: str
    headline: str
    advice: str


class Health(TypedDict):
    """The server's health.

    `checks` lists every component. `reasons` lists the failing components, and `behind` lists the lagging ones.
    """

    status: str
    reasons: NotRequired[dict[str, str]]
    behind: NotRequired[dict[str, str]]
    integrity: NotRequired[dict[str, Any]]
    verdict: NotRequired[HealthVerdict]
    checks: NotRequired[list[HealthCheck]]


async def live(call: Call) -> Response:
    """Answer the liveness probe."""
    del call
    return answer({"status": "live"})


async def home(call: Call) -> Response:
    """Show the console. If it is disabled, show a status page with links instead."""
    if call.gateway.settings.console:
        return files.file(call.request, files.PAGE)
    reasons = await call.services.health.find_faults()
    faults_html = "".join(f"<li>{escape(component)}: {escape(reason)}</li>" for component, reason in reasons.items())
    status_html = (
        f"<p>The server is running, but is not ready yet:</p><ul>{faults_html}</ul>"
        if reasons
        else "<p>The server is running and ready.</p>"
    )
    refresh_tag = '<meta http-equiv="refresh" content="2">' if reasons else ""
    return HTMLResponse(_HOME.format(again=refresh_tag, said=status_html), headers=CLOSED)


async def ready(call: Call) -> Response:
    """Answer the readiness probe with 200 or 503, and with the health of every component.

    Some problems leave the server ready, such as a failing language model.
    """
    checks = await call.services.health.run_checks()
    is_ready = all(check.effect.is_ready for check in checks if check.problem)
    report = Health(status="ready" if is_ready else "not ready")
    if reasons := collect_problems(checks, "broken"):
        report["reasons"] = reasons
    if behind := collect_problems(checks, "watch"):
        report["behind"] = behind
    if integrity := await call.services.health.describe_integrity():
        report["integrity"] = integrity
    if worst := find_worst(checks):
        report["verdict"] = HealthVerdict(
            status=worst.status, headline=worst.effect.headline, advice=worst.effect.advice
        )
    report["checks"] = [_describe_check(check) for check in checks]
    return answer(report, 200 if is_ready else 503)


def _describe_check(check: Check) -> HealthCheck:
    described = HealthCheck(name=check.name, label=check.label, status=check.status, text=check.text)
    if not (check.is_used or check.problem):
        described["unused"] = True
    return described


async def metrics(call: Call) -> Response:
    """Return the metrics. Raises Problem unless the request has the metrics token."""
    settings = call.gateway.settings
    if settings.no_auth:
        refuse_foreign(call.request, any_host=settings.no_auth_anywhere)
    elif not has_metrics_token(settings.metrics_token, call.request.headers.get("authorization", "")):
        detail = "send 'Authorization: Bearer …' with the token from MNEMOLOG_METRICS_TOKEN"
        if not settings.metrics_token:
            detail = "the metrics cover all tenants, so they are disabled until MNEMOLOG_METRICS_TOKEN is set"
        raise Problem(Failure.UNAUTHENTICATED, detail, headers={"www-authenticate": "Bearer"})
    if call.gateway.metrics is None:
        raise Problem(Failure.AWAY, "this server collects no metrics")
    return Response(await call.gateway.metrics(), media_type=_TEXT)
