"""Select the configured deployment. Each runtime loads only its own modules."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from mnemolog.server.ports import AuditLog, Deployment
from mnemolog.settings.settings import Settings


def deployment(settings: Settings) -> Deployment:
    """Return the configured deployment."""
    if settings.runtime == "kafka":
        from mnemolog.cluster.deployment import KafkaDeployment

        return KafkaDeployment(settings)
    from mnemolog.folder.deployment import FolderDeployment

    return FolderDeployment(settings)


def serve(settings: Settings) -> int:
    """Run the configured server until it is stopped, and return the exit code."""
    if settings.runtime == "kafka":
        from mnemolog.cluster import gateway

        return gateway.serve(settings)
    from mnemolog.folder import server

    return server.serve(settings)


@asynccontextmanager
async def open_audit_log(settings: Settings) -> AsyncIterator[AuditLog]:
    """Open the configured log for reading. Raises Unavailable if there is none."""
    target = deployment(settings)
    async with target.log() as log:
        yield AuditLog(log, target.partitions)
