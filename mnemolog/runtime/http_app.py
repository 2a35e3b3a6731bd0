"""Build the ASGI app around the `Services`, for both runtimes."""

from __future__ import annotations

from dataclasses import replace

from starlette.types import ASGIApp

from mnemolog.domain.ports.queries import Commands
from mnemolog.gateway.app import create_app
from mnemolog.gateway.auth.rate_limit import Limits
from mnemolog.gateway.call import Gateway, ReadIntegrity, RenderMetrics
from mnemolog.runtime.bootstrap import Backend
from mnemolog.runtime.command_signing import Signatory
from mnemolog.runtime.console.changes import LogChanges
from mnemolog.runtime.console.links import Links
from mnemolog.runtime.console.oversight import StoreOversight
from mnemolog.runtime.console.receipts import ErasureReceipts
from mnemolog.runtime.data_folder import Folder
from mnemolog.runtime.embedded.tenants import choose_tenant
from mnemolog.runtime.http_server import gateway_settings
from mnemolog.runtime.oidc_keys import issuer
from mnemolog.runtime.process.clock import now
from mnemolog.runtime.retention.usage_log import UsageReader
from mnemolog.service.services import Services


def build_app(  # noqa: PLR0913 -- what only a server has
    backend: Backend,
    services: Services,
    *,
    commands: Commands,
    token_key: bytes,
    signatory: Signatory,
    receipts: ErasureReceipts,
    metrics: RenderMetrics,
    integrity: ReadIntegrity | None = None,
) -> ASGIApp:
    """Return the app with all routes."""
    settings, store = backend.settings, backend.store
    log, partitions, usage = (
        backend.deployment.log,
        backend.deployment.partitions,
        UsageReader(backend.deployment.usage),
    )
    http = gateway_settings(settings, token_key)
    if settings.no_auth and settings.runtime == "embedded":
        http = replace(http, no_auth_tenant=choose_tenant(Folder(settings.data)))
    gateway = Gateway(
        services=services,
        settings=http,
        commands=commands,
        limits=Limits(http.tenant_rate, http.tenant_burst),
        usage=usage,
        metrics=metrics,
        issuer=issuer(settings),
        grants=signatory.grant if signatory.grants else None,
        redeem_link=Links(settings.data).take,
        changes=LogChanges(log, store, partitions),
        oversight=StoreOversight(settings, store, services.ports.people, usage.uses, receipts, now, partitions),
        integrity=integrity,
    )
    return create_app(gateway)
