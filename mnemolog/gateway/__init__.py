"""The HTTP interface. One ASGI app serves the native routes and both published client SDKs, which work unmodified.

It uses only the use cases and their ports (`mnemolog.service`), never the log or the stores directly.
"""

from __future__ import annotations

from mnemolog.gateway.app import create_app
from mnemolog.gateway.call import Gateway, GatewaySettings

__all__ = ["Gateway", "GatewaySettings", "create_app"]
