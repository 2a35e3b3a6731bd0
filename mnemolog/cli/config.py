"""`mnemolog config show|check|rules`: print and check the settings.

Hints are about settings that are allowed, but perhaps not intended. Only `config check` prints them.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from urllib.parse import urlsplit

from mnemolog.cli.terminal.options import (
    add_common_options,
    add_json_option,
    add_runtime_option,
    add_subcommand,
    add_verbs,
)
from mnemolog.settings.checks import LOOPBACK
from mnemolog.settings.kept import read_kept
from mnemolog.settings.loading import NamedSettings
from mnemolog.settings.settings import Settings


def hints(settings: Settings) -> Iterator[str]:
    """Yield a warning for each setting that is valid, but ineffective or unsafe."""
    if settings.runtime == "kafka" and not settings.token_key:
        yield "MNEMOLOG_TOKEN_KEY is not set: each gateway signs with a key of its own, and no other knows its tokens"
    if settings.runtime != "kafka" and settings.token_key:
        yield "MNEMOLOG_TOKEN_KEY does nothing on a data folder: its server signs with the folder's file token.key"
    if settings.signed_tenants and not settings.authority_key:
        yield "MNEMOLOG_AUTHORITY_KEY is not set: gateways and workers cannot sign with this, audits can check"
    if settings.host not in LOOPBACK:
        yield f"MNEMOLOG_HOST is {settings.host}: the server speaks plain HTTP, so put TLS in front of it"
    if settings.no_auth_anywhere and not settings.no_auth:
        yield "MNEMOLOG_NO_AUTH_ANYWHERE does nothing without MNEMOLOG_NO_AUTH"
    if settings.qdrant_key and settings.qdrant.startswith("http://") and _is_remote(settings.qdrant):
        yield "MNEMOLOG_QDRANT_KEY travels in the clear: MNEMOLOG_QDRANT is http://, not https://"
    if settings.kafka_sasl == "PLAIN" and not settings.kafka_tls:
        yield "MNEMOLOG_KAFKA_PASSWORD travels in the clear: MNEMOLOG_KAFKA_SASL is PLAIN without MNEMOLOG_KAFKA_TLS"
    password = settings.redis_password or "@" in settings.redis
    if password and settings.redis.startswith("redis://") and _is_remote(settings.redis):
        yield "Redis' password travels in the clear: MNEMOLOG_REDIS is redis://, not rediss://"


def _is_remote(url: str) -> bool:
    return urlsplit(url).hostname not in LOOPBACK


def add_config(parser: argparse.ArgumentParser) -> None:
    """Add the verbs of `mnemolog config`."""
    group = add_verbs(parser)
    show = add_subcommand(
        group, "show", "print every setting, its value, its source and what it means; secrets are masked"
    )
    check = add_subcommand(
        group, "check", "say what is wrong with the settings, without starting anything; exit code 2 if it is"
    )
    rules = add_subcommand(
        group, "rules", "print the rules that decisions are made under, as a line for MNEMOLOG_FORMER_RULES"
    )
    add_json_option(show)
    for command, run in ((show, _show), (check, _check), (rules, _run_rules)):
        add_common_options(command)
        add_runtime_option(command, "what is to be started")
        command.set_defaults(run=run)


def _show(settings: Settings, options: argparse.Namespace) -> int:
    from mnemolog.cli.terminal.tables import read_by_a_person, table
    from mnemolog.settings.reference import describe_settings, list_rows

    sources = _find_sources(settings, options.named)
    if options.json or not read_by_a_person():
        sys.stdout.write(describe_settings(settings, sources, as_json=options.json))
        return 0
    rows = [
        (name, value, source or "default", meaning) for name, value, source, meaning in list_rows(settings, sources)
    ]
    table(("setting", "value", "from", "what it is"), rows)
    return 0


def _find_sources(settings: Settings, named: NamedSettings) -> dict[str, str]:
    """Return the source of each value that is not a default."""
    sources = dict(named.sources)
    for name, stored in (read_kept(settings.data) if settings.runtime == "embedded" else {}).items():
        if name not in named:
            sources[name] = f"the folder {settings.data}, named by {stored.by} on {stored.since}"
        elif stored.value != named[name]:
            sources[name] += f"; the folder keeps {stored.value} until it is opened with this"
    return sources


def _run_rules(settings: Settings, options: argparse.Namespace) -> int:
    del options
    from mnemolog.cli.audit.verify import line_of

    sys.stdout.write(line_of(settings.rules()))
    return 0


def _check(settings: Settings, options: argparse.Namespace) -> int:
    """Print hints. Invalid settings were already rejected when they were loaded."""
    del options
    from mnemolog.monitoring.tracing import create_tracing

    create_tracing("check").close()  # validates the OpenTelemetry variables, as a real start would
    notes = list(hints(settings))
    sys.stdout.write("".join(f"note: {hint}\n" for hint in notes) + "the settings can be used\n")
    return 0
