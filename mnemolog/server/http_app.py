"""Build the ASGI app around the `Services`, for both runtimes."""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

from starlette.types import ASGIApp

from mnemolog.domain.ports.audit import Receipts
from mnemolog.domain.ports.changes import Changes
from mnemolog.domain.ports.queries import Commands
from mnemolog.gateway.app import create_app
from mnemolog.gateway.auth.rate_limit import Limits
from mnemolog.gateway.call import Gateway, RenderMetrics
from mnemolog.gateway.openai.chat import Chat, ChatMetrics
from mnemolog.process.clock import now
from mnemolog.providers.chat_model import HttpChatModel
from mnemolog.providers.oidc_keys import issuer
from mnemolog.server.bootstrap import Backend
from mnemolog.server.command_signing import Signatory
from mnemolog.server.console_links import Links
from mnemolog.server.data_folder import FolderFiles
from mnemolog.server.http_server import gateway_settings
from mnemolog.server.tenants import choose_tenant
from mnemolog.service.audit.erasure_records import ErasureRecords
from mnemolog.service.checks import NO_CHAT, NO_LEARNING, NO_SIGN_IN, Check
from mnemolog.service.ports import ReadIntegrity, ServerPorts
from mnemolog.service.services import Services

_NO_FAILURE = "no failure reported"
"""Judge each endpoint's health by its latest request, because sending a test request to a model would cost tokens."""
_UNUSED = "not used yet"


def build_app(  # noqa: PLR0913 -- server-only dependencies
    backend: Backend,
    services: Services,
    *,
    commands: Commands,
    changes: Changes,
    token_key: bytes,
    signatory: Signatory,
    receipts: Receipts,
    metrics: RenderMetrics,
    chat_metrics: ChatMetrics,
    integrity: ReadIntegrity | None = None,
    find_learning_fault: Callable[[], Awaitable[str]] | None = None,
) -> ASGIApp:
    """Return the app with all routes.

    `find_learning_fault` asks the learning workers in other processes whether their language model is failing.
    """
    settings = backend.settings
    store = backend.store
    partitions = backend.deployment.partitions
    http = gateway_settings(settings, token_key)
    if settings.no_auth and settings.runtime == "embedded":
        http = replace(http, no_auth_tenant=choose_tenant(FolderFiles(settings.data)))
    model = HttpChatModel(settings.chat_url, settings.chat_key, settings.chat_wait)
    identity_provider = issuer(settings)

    async def check_endpoints() -> Sequence[Check]:
        checks = []
        learning_fault = backend.learning.fault or (await find_learning_fault() if find_learning_fault else "")
        if settings.extract_url or learning_fault:
            is_used = backend.learning.is_used
            # Workers in other processes report only failures, so they may have used the model.
            text = _NO_FAILURE if is_used or find_learning_fault else _UNUSED
            checks.append(Check("learning", "Learning model", learning_fault, NO_LEARNING, text, is_used=is_used))
        if settings.chat_url:
            text = _NO_FAILURE if model.is_used else _UNUSED
            checks.append(Check("chat", "Chat model", model.fault, NO_CHAT, text, is_used=model.is_used))
        if identity_provider:
            checks.append(Check("issuer", "Identity provider", identity_provider.keys.fault, NO_SIGN_IN, _NO_FAILURE))
        return checks

    server = ServerPorts(
        commands=commands,
        changes=changes,
        erasures=ErasureRecords(store, partitions, services.ports.people, receipts),
        integrity=integrity,
        grant_key=signatory.grant if signatory.grants else None,
        check_endpoints=check_endpoints,
    )
    gateway = Gateway(
        services=services.with_server(server),
        settings=http,
        limits=Limits(http.tenant_rate, http.tenant_burst),
        clock=now,
        entropy=secrets.token_bytes,
        metrics=metrics,
        issuer=identity_provider,
        redeem_link=Links(settings.data).take,
        chat=Chat(model, chat_metrics) if settings.chat_url else None,
    )
    return create_app(gateway)
