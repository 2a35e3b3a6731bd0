"""What `mnemolog clients`, `tokens` and `keys` share: create, revoke and list credentials and signing keys.

Secrets and keys are created here and printed once. The log contains only a secret's hash, and a key's public half (ADR
0016).
"""

from __future__ import annotations

import argparse
import asyncio
import hashlib
import json
import secrets
import sys
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from mnemolog.cli.terminal import secret_file
from mnemolog.cli.terminal.moments import instant
from mnemolog.cli.terminal.options import add_common_options, add_json_option
from mnemolog.cli.terminal.tables import read_by_a_person, table
from mnemolog.cli.token_names import make_token_id
from mnemolog.domain.aggregates.access import (
    ClientTarget,
    CreateClient,
    CreateKey,
    CreateToken,
    KeyTarget,
    NewClient,
    NewClientTarget,
    NewKey,
    NewKeyTarget,
    NewToken,
    NewTokenTarget,
    RevokeClient,
    RevokeKey,
    RevokeToken,
    TokenTarget,
    belongs_to_user,
    token_of,
    user_mark,
)
from mnemolog.domain.codec import explain
from mnemolog.domain.integrity.signatures import SigningKey
from mnemolog.domain.ports.usage import last_uses
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.times import DAY, to_text
from mnemolog.runtime.command_signing import NO_AUTHORITY, Signatory, new_seed
from mnemolog.runtime.deployment import operator
from mnemolog.runtime.embedded.first_start import address
from mnemolog.runtime.operator import Operator
from mnemolog.runtime.settings.settings import BadConfiguration, Settings


async def create(hand: Operator, settings: Settings, options: argparse.Namespace) -> dict[str, str]:
    """Create a key with its first grant, record it in the log, and return the key file."""
    signatory = Signatory(settings)
    if not signatory.grants:
        raise BadConfiguration(NO_AUTHORITY)
    identifier = options.id or f"k-{secrets.token_hex(6)}"
    seed = new_seed()
    public = SigningKey(bytes.fromhex(seed)).public
    try:
        grant = signatory.grant(options.tenant, options.actor, identifier, public).grant
    except ValueError as error:
        raise BadConfiguration(str(error)) from None
    target = NewKeyTarget(key=identifier, public_key=public)
    await hand.submit(options.tenant, CreateKey(target=target, parts=(NewKey(actor=options.actor),)))
    made = {"id": identifier, "tenant": options.tenant, "actor": options.actor, "key": seed, "grant": grant}
    return made | ({"url": options.url} if options.url else {})


class NoSuchCredential(MnemologError):
    """No valid credential has this id, or several have it."""


async def run(settings: Settings, options: argparse.Namespace) -> int:
    """Run `create`, `revoke` or `list` for clients, tokens or keys."""
    known = settings.runtime == "kafka" or (settings.data / "mnemolog.db").is_file()
    served = None if settings.runtime == "kafka" else address(settings.data)
    if options.verb == "create" and options.kind != "keys":
        options.url = getattr(options, "url", None) or served or f"http://127.0.0.1:{settings.port}"
    try:
        async with operator(settings, new=options.verb == "create") as hand:
            match options.verb:
                case "create":
                    text = await _create(hand, settings, options)
                case "revoke":
                    text = await _revoke(hand, options)
                case _:
                    rows = await _list_valid_credentials(hand, options.kind, getattr(options, "user", None))
                    if options.kind != "keys":
                        used = last_uses(await hand.usage.uses())
                        for row in rows:
                            row["last_used"] = used.get((row["tenant"], f"{options.kind[:-1]}/{row['id']}"))
                    text = _format_list(rows, as_json=options.json)
    except ValidationError as error:
        message = f"this cannot be: {explain(error)}"
        raise BadConfiguration(message) from None
    except UnicodeEncodeError:
        message = "a name on the command line is not UTF-8"
        raise BadConfiguration(message) from None
    sys.stdout.write(text)
    if options.verb == "create" and settings.runtime != "kafka" and served is None:
        _warn_if_unused(settings.data.resolve(), known=known, as_json=options.json)
    return 0


def _warn_if_unused(folder: Path, *, known: bool, as_json: bool) -> None:
    """Warn that no server uses this folder: its path may be mistyped, or the server has not been started yet."""
    if not known:
        sys.stderr.write(
            f"mnemolog: {folder} was no data folder until now, and no server runs on it. If your server has another"
            " folder, make the credential there: name it with --data\n"
        )
    elif not as_json or sys.stderr.isatty():
        sys.stderr.write(f"mnemolog: no server runs on {folder} now; `mnemolog serve --data {folder}` starts one\n")


async def _create(hand: Operator, settings: Settings, options: argparse.Namespace) -> str:
    if not options.tenant.strip() or "/" in options.tenant:
        message = "--tenant must be a name without a slash: a slash separates a provider from its subscribers"
        raise BadConfiguration(message)
    if options.kind == "keys":
        return _format_credential(await create(hand, settings, options), as_json=options.json)
    secret = secrets.token_urlsafe(32)
    roles = list(dict.fromkeys(options.role or []))
    if options.kind == "tokens":
        identifier = f"t-{secrets.token_hex(6)}"
        if options.name is not None:
            identifier = await make_token_id(hand.people, options.tenant, options.name, options.user)
        given: dict[str, Any] = {"roles": roles, "ends": _compute_expiry(options.expires)}
        if options.user is not None:
            NewToken(user=options.user)  # refuses invalid names
            secret = token_of(secret, options.user)
            given["user_sha256"] = user_mark(identifier, options.user)
        target = NewTokenTarget(token=identifier, token_sha256=hashlib.sha256(secret.encode()).hexdigest())
        command: Command = CreateToken(target=target, parts=(NewToken.model_validate(_select_given(given)),))
        await hand.submit(options.tenant, command)
        made = {"id": identifier, "token": secret, "tenant": options.tenant}
        made |= {"user": options.user} if options.user is not None else {}
        paste = "" if options.json else f"export MNEMOLOG_URL={options.url} MNEMOLOG_TOKEN={secret}\n"
        return _format_credential(made, as_json=options.json) + paste
    identifier = options.id or f"c-{secrets.token_hex(6)}"
    part = _make_client(options, roles)
    made_for = NewClientTarget(client=identifier, secret_sha256=hashlib.sha256(secret.encode()).hexdigest())
    await hand.submit(options.tenant, CreateClient(target=made_for, parts=(part,)))
    made = {"id": identifier, "secret": secret, "tenant": options.tenant}
    if options.json:
        return _format_credential(made, as_json=True)
    return _format_credential(made, as_json=False) + _format_sap_environment(options, identifier, secret)


def _make_client(options: argparse.Namespace, roles: Sequence[str]) -> NewClient:
    given: dict[str, Any] = {"roles": list(roles), "admin": not options.no_admin and not roles}
    given |= _select_given({"ends": _compute_expiry(options.expires)})
    if options.identityzone is not None:
        given["identity_zone"] = options.identityzone
    if options.subscribers is not None:
        if options.identityzone is None:
            message = "--subscribers needs --identityzone: without it no host label counts"
            raise BadConfiguration(message)
        given["subscribers"] = [label.strip() for label in options.subscribers.split(",") if label.strip()]
    return NewClient.model_validate(given)


def _compute_expiry(text: str | None) -> int | None:
    """Return when a credential expires (µs), given a number of days or a time. Raises BadConfiguration."""
    if text is None:
        return None
    now = time.time_ns() // 1_000
    days = int(text[:-1]) if text[:-1].isdecimal() and text[-1] == "d" else None
    ends = instant("--expires", text, until=True) if days is None else now + days * DAY
    if ends <= now:
        message = "--expires must be a number of days such as 90d, or a time to come such as 2027-06-30T00:00:00Z"
        raise BadConfiguration(message)
    return ends


def _select_given(given: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in given.items() if value is not None}


def _format_sap_environment(options: argparse.Namespace, identifier: str, secret: str) -> str:
    """Return the environment variables for the SAP SDK."""
    binding = {"url": options.url, "clientid": identifier, "clientsecret": secret}
    if options.identityzone:
        binding["identityzone"] = options.identityzone
    prefix = "CLOUD_SDK_CFG_HANA_AGENT_MEMORY_DEFAULT"
    return (
        f"export {prefix}_APPLICATION_URL='{options.url}'\n"
        f"export {prefix}_UAA='{json.dumps(binding, separators=(',', ':'))}'\n"
    )


async def _revoke(hand: Operator, options: argparse.Namespace) -> str:
    found = [
        row
        for row in await _list_valid_credentials(hand, options.kind)
        if row["id"] == options.id and options.tenant in {None, row["tenant"]}
    ]
    if len(found) != 1:
        several = "several tenants have one with this id; name one with --tenant"
        message = f"{options.kind}: {several if found else f'there is none with the id {options.id}'}"
        raise NoSuchCredential(message)
    await hand.submit(found[0]["tenant"], _make_revocation(options.kind, options.id))
    return _format_credential({"revoked": options.id, "tenant": found[0]["tenant"]}, as_json=options.json)


def _make_revocation(kind: str, identifier: str) -> Command:
    match kind:
        case "clients":
            return RevokeClient(target=ClientTarget(client=identifier))
        case "tokens":
            return RevokeToken(target=TokenTarget(token=identifier))
        case _:
            return RevokeKey(target=KeyTarget(key=identifier))


async def _list_valid_credentials(hand: Operator, kind: str, user: str | None = None) -> list[dict[str, Any]]:
    """Return the valid credentials without secrets, of one user if one is given."""
    ask: dict[str, Callable[[], Awaitable[Sequence[Mapping[str, Any]]]]] = {
        "clients": hand.queries.all_clients,
        "tokens": hand.queries.all_tokens,
        "keys": hand.queries.all_keys,
    }
    rows = await ask[kind]()
    rows = [dict(row) | ({"user": user} if user else {}) for row in rows if user is None or belongs_to_user(row, user)]
    return [{name: value for name, value in row.items() if "sha256" not in name} for row in rows]


_COLUMNS = ("id", "tenant", "user", "actor", "roles", "created", "ends", "last_used")


def _format_cell(value: object) -> str:
    """Return a field of a credential as text for a table."""
    match value:
        case None:
            return ""
        case int():
            return f"{to_text(value)[:16]}Z".replace("T", " ")
        case list() | tuple():
            return ", ".join(map(str, value))
        case _:
            return str(value)


def _format_list(rows: Sequence[Mapping[str, Any]], *, as_json: bool) -> str:
    if as_json:
        return json.dumps([dict(row) for row in rows], indent=2) + "\n"
    if rows and read_by_a_person():
        columns = [name for name in _COLUMNS if any(row.get(name) for row in rows)]
        table(columns, [[_format_cell(row.get(name)) for name in columns] for row in rows])
        return ""
    lines = [
        "  ".join(
            [row["id"], f"tenant={row['tenant']}"]
            + ([f"user={row['user']}"] if row.get("user") else [])
            + ([f"actor={row['actor']}"] if "actor" in row else [])
            + ([f"roles={','.join(row['roles'])}"] if row.get("roles") else [])
            + [f"since {to_text(row['created'])}"]
            + ([f"until {to_text(row['ends'])}"] if row.get("ends") else [])
            + ([f"last used {to_text(row['last_used'])}"] if row.get("last_used") else [])
        )
        for row in rows
    ]
    return "".join(f"{line}\n" for line in lines) or "none yet\n"


def _format_credential(made: Mapping[str, str], *, as_json: bool) -> str:
    if as_json:
        return json.dumps(made) + "\n"
    return "".join(f"{name:<7} {value}\n" for name, value in made.items())


def add_role_option(create: argparse.ArgumentParser, roles: Sequence[str], beside: str) -> None:
    """Add `--role`."""
    said = f"a right besides {beside}; may be repeated"
    create.add_argument("--role", choices=roles, action="append", help=said)


def add_credential_verbs(
    create: argparse.ArgumentParser, revoke: argparse.ArgumentParser, listing: argparse.ArgumentParser, kind: str
) -> None:
    """Add the options that all kinds of credentials share."""
    secret_file.add_out_option(create)
    create.add_argument(
        "--expires", metavar="WHEN", help="when it expires: 90d, for example, or a time (default: never)"
    )
    for command, verb in ((create, "create"), (revoke, "revoke"), (listing, "list")):
        add_common_options(command)
        add_json_option(command)
        command.set_defaults(run=run_verb, kind=kind, verb=verb)


def run_verb(settings: Settings, options: argparse.Namespace) -> int:
    """Run `create`, `revoke` or `list`."""
    with secret_file.redirect_output(options):
        return asyncio.run(run(settings, options))
