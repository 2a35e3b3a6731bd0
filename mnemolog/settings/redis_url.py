"""Check and mask `MNEMOLOG_REDIS`. No message quotes the URL, because a misplaced password could be in any part."""

from __future__ import annotations

import inspect
import re
from importlib.util import find_spec
from urllib.parse import SplitResult, parse_qs, unquote, unquote_plus, urlsplit

_EXPECTED = "MNEMOLOG_REDIS must be a Redis URL, like redis://127.0.0.1:6379/0, rediss://… (TLS) or unix://…"
_ENCODING_ADVICE = (
    "If its password contains any of / ? # & [ ] or a non-ASCII character, percent-encode the password, or move it to"
    " MNEMOLOG_REDIS_PASSWORD"
)
_DATABASE = re.compile(r"[/0-9]*")
_OPTION = re.compile(r"(?<![^&])(?P<name>[^&=]*)=[^&]*(?P<rest>(?:&(?!password=)[^&=]*=?(?=&|$))*)")
"""Matches an option, with any following pieces that have no value. Those may be the rest of a password with an `&`."""


def explain_unusable(text: str) -> str:
    """Return why no connection could be made with this URL, or "" if one could."""
    if not text.startswith(("redis://", "rediss://", "unix://")):
        return _EXPECTED
    cause = _find_cause(text)
    advice = f". {_ENCODING_ADVICE}" if "@" in text or "password=" in text else ""
    return cause and f"{_EXPECTED}, but {cause}{advice}"


def _find_cause(text: str) -> str:
    try:
        url = urlsplit(text)
    except ValueError:
        return "its host or password contains a character that is not allowed there"
    if _has_cut_password(url):
        return "a character in its password ends the host too early"
    if not _has_valid_port(url):
        return "its port is not a number from 1 to 65535"
    if url.scheme == "unix" and not url.path and "path" not in parse_qs(url.query):
        return "it has no socket path, which needs a third slash, as in unix:///run/redis.sock"
    if url.query and not _has_valid_options(text):
        return "an option after the ? is unknown, or has an invalid value"
    return ""


def _has_cut_password(url: SplitResult) -> bool:
    """Return whether the `@` that should end the password comes after the place where the parser ends the host.

    An `@` is valid in a socket's path, in an option's value, and in a comment after the database number.
    """
    lacks_port = url.netloc.endswith(":")
    if url.scheme == "unix":
        return ":" in url.netloc and "@" not in url.netloc and "@" in url.path + url.query + url.fragment
    option_names = "".join(option.partition("=")[0] for option in url.query.split("&"))
    return "@" in url.path + option_names or ("@" in url.fragment and (lacks_port or not (url.path or url.query)))


def may_have_cut_password(text: str) -> bool:
    """Return whether a password in a usable URL's query is directly followed by text that redis-py discards.

    That text is probably the rest of the password. But it may be a comment, so the URL cannot be refused.
    """
    url = urlsplit(text)
    for option in _OPTION.finditer(url.query):
        if unquote_plus(option["name"]) == "password":
            names = {piece.removesuffix("=") for piece in option["rest"].split("&")} - {""}
            if (url.fragment and option.end() == len(url.query)) or not all(map(_is_option_name, names)):
                return True
    return False


def _is_option_name(name: str) -> bool:
    if find_spec("redis") is None:
        return True
    from redis.asyncio import Redis

    return name in inspect.signature(Redis.__init__).parameters


def has_ignored_text(text: str) -> bool:
    """Return whether a usable URL's host is directly followed by something other than a database or an option.

    redis-py ignores that text, so the URL may work. But `redis://app:12/ab` may also be a login without a host.
    """
    url = urlsplit(text)
    if url.scheme == "unix":
        return False
    if url.path.strip("/"):
        return not _DATABASE.fullmatch(unquote(url.path))
    return "=" not in url.query if url.query else bool(url.fragment)


def _has_valid_port(url: SplitResult) -> bool:
    try:
        return url.port != 0
    except ValueError:
        return False


def _has_valid_options(text: str) -> bool:
    """Return whether redis-py accepts the URL's options. It only checks their names when it creates a connection."""
    if find_spec("redis") is None:
        return True
    from redis.asyncio import BlockingConnectionPool

    try:
        BlockingConnectionPool.from_url(text).make_connection()  # type: ignore[no-untyped-call]  # It does not connect.
    except (TypeError, ValueError):
        return False
    return True


def mask_password(text: str) -> str:
    """Return a usable URL without its password, which may contain spaces, commas and further `@` signs."""
    url = urlsplit(text)
    login, at, host = url.netloc.rpartition("@")
    user, colon, _ = login.partition(":")
    # Without a colon, Redis takes the login for a user name, but people often put a password there.
    masked_login = f"{user}:***@" if colon else "***@" if at else ""
    if has_ignored_text(text):
        return f"{url.scheme}://{masked_login}{re.sub(r':[0-9]*$', ':***', host)}/***"

    query = _OPTION.sub(
        lambda option: f"{option['name']}=***" if unquote_plus(option["name"]) == "password" else option[0],
        url.query,
    )
    return f"{url.scheme}://{masked_login}{host}{url.path}{query and '?' + query}{url.fragment and '#***'}"
