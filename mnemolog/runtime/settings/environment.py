"""Environment variables for clients: the server's address, a token, and the model for a folder."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from mnemolog.runtime.settings.settings import Settings

_OF_MODELS = ("model", "models", "embedder", "embed_url", "embed_key")


class ServerAddress(NamedTuple):
    """A server's URL and token, each None if not set."""

    url: str | None
    token: str | None


def read_server_variables() -> ServerAddress:
    """Return the values of MNEMOLOG_URL and MNEMOLOG_TOKEN."""
    return ServerAddress(os.environ.get("MNEMOLOG_URL") or None, os.environ.get("MNEMOLOG_TOKEN") or None)


def read_program_settings(data: Path, model: str | None = None) -> Settings:
    """Return the settings for a folder that a program opens itself.

    Of the environment variables, only those for the embedding model and for learning are used. The others are for
    servers.
    """
    from mnemolog.runtime.settings.settings import PREFIX, Settings

    named: dict[str, Any] = {
        name: os.environ[PREFIX + name.upper()] for name in _OF_MODELS if os.environ.get(PREFIX + name.upper())
    }
    if model:
        named["model"] = model
    settings = Settings()
    if os.environ.get(f"{PREFIX}EXTRACT_URL") and os.environ.get(f"{PREFIX}EXTRACT_MODEL"):
        from mnemolog.runtime.settings.loading import load

        settings = load({}, only=("extract_", "learn_"))
    return replace(settings, data=data.expanduser().resolve(), no_auth=True, tenant_rate=0, usage="off", **named)
