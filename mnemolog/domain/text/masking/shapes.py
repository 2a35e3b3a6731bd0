"""Mask values that are secrets in any context, such as prefixed tokens, private keys and logins."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from mnemolog.domain.text.masking.values import MASK, is_location, is_password_like, is_placeholder, is_random

_TOKENS = (
    r"sk-(?:ant|proj|svcacct|admin|or)-[\w-]{20,}",  # Anthropic, OpenAI, OpenRouter
    r"sk-[A-Za-z0-9]{32,}",
    r"[sr]k_(?:live|test)_[A-Za-z0-9]{16,}|whsec_[A-Za-z0-9+/=]{24,}",  # Stripe
    r"gh[pousr]_[A-Za-z0-9]{30,}|github_pat_\w{22,}|gl(?:pat|dt|rt|ptt)-[\w-]{20,}(?:\.\w+)*",
    r"(?:AKIA|ASIA)[A-Z0-9]{16}\b",  # AWS
    r"AIza[\w-]{35,}|ya29\.[\w-]{20,}|GOCSPX-[\w-]{20,}",  # Google
    r"xox[abeprs]-[\w-]{10,}|xapp-\d-[\w-]{10,}",  # Slack
    r"(?:npm|hf|gsk)_[A-Za-z0-9]{30,}|xai-[A-Za-z0-9]{40,}|pypi-AgE[\w-]{20,}|dckr_pat_[\w-]{20,}",
    r"do[opr]_v1_[0-9a-f]{64}|dapi[0-9a-f]{32}|hv[sb]\.[\w-]{24,}|SG\.[\w-]{22}\.[\w-]{43}",
    r"[\w~.-]{2,3}\dQ~[\w~.-]{20,}[\w~-]",  # a client secret of Microsoft Entra
    r"\d{8,12}:AA[\w-]{30,}|[MNO][\w-]{23,27}\.[GXY][\w-]{5}\.[\w-]{27,}",  # Telegram and Discord bots
    r"AGE-SECRET-KEY-1[A-Z0-9]{58}",
    r"eyJ[\w-]{8,}+\.eyJ[\w-]{8,}+\.[\w-]*",  # a JSON Web Token
)
# Up to eight command options, each with an optional value, such as ` -h db -u root`.
_OPTIONS = r"(?: -[^\s|;&]{1,100}+(?: [^\s|;&-][^\s|;&]{0,100}+)?+){0,8}?"
# Indicates that a command logs in: `login`, ` -u ann` or ` --user=ann`.
_LOGIN = r"(?:login|auth|pass(?:wd)?| (?:-[uU]|--user(?:name)?)[ =](?!-)[^\s|;&]{1,100}+)"
# Captures six or more characters, either between quotes or as one word.
_ARGUMENT = r"((?<=')[^'\n]{6,200}+(?=')|(?<=\")[^\"\n]{6,200}+(?=\")|[^\s\"'`]{6,}+)"
_JUDGED_CHARACTERS = 200  # How much of a value is passed to `is_secret`.


def _is_given(value: str) -> bool:
    """Return whether a value is real, rather than a placeholder such as `$TOKEN` or `<your key>`."""
    return not is_placeholder(value)


def _is_chosen(value: str) -> bool:
    """Return whether the value after `-p` looks like a password, unlike `8080:80` or `/tmp/build`."""
    is_port_or_path = re.match(r"[\d.]+:", value) or is_location(value)
    return _is_given(value) and is_password_like(value) and " " not in value and not is_port_or_path


class _Shape(NamedTuple):
    """A pattern for one kind of secret. Its first group is kept, and its second is masked if `is_secret` agrees.

    `sign` is a prefilter that is quick to compile, and matches every text with this shape.
    """

    sign: str
    pattern: str
    is_secret: Callable[[str], bool] = _is_given


_SHAPES = (
    _Shape(
        "PRIVATE KEY",  # Also matches a truncated key, up to its last Base64 line.
        r"()(-----BEGIN [A-Z ]{0,20}PRIVATE KEY(?: BLOCK)?-----"
        r"(?:(?:\s|\\[nr])*+(?:(?:Proc-Type|DEK-Info|Version|Comment):[^\n\\]*|[A-Za-z0-9+/=]{16,}))++"
        r"(?:[\s\\A-Za-z0-9+/=]{0,80}-----END [A-Z ]{0,20}PRIVATE KEY(?: BLOCK)?-----)?)",
        bool,
    ),
    _Shape(
        r"[\w~.-]{15}",
        rf"((?<![\w-])|(?<=\\n)|(?<=/bot))({'|'.join(_TOKENS)})",
        lambda token: "xxxxxxxx" not in token.lower(),  # Skip documentation placeholders.
    ),
    _Shape("://", r"(://[^\s:/@]{0,100}:)([^\s/]{1,200})(?=@[\w\[$])"),  # postgres://ann:PASSWORD@db
    # Matches URL passwords that contain slashes, but not a port followed by a path.
    _Shape("://", r"(://[^\s:/@]{0,100}:)(?!(?:\d{1,5}|(?i:port))/)([\w+][^\s@\"',]{5,200}+)(?=@[\w\[])"),
    _Shape("://", r"(://)([\w-]{20,200}+)(?=@\w)", is_random),  # https://TOKEN@github.com
    _Shape("hooks", r"(hooks\.slack\.com/services/|/api/webhooks/\d{10,20}/)([\w/-]{20,})"),  # Slack and Discord
    _Shape(
        "(?i)bearer|authorization",  # Bearer TOKEN, Authorization: Basic TOKEN
        r"((?i:\bbearer|authorization[\"']?: ?[\"']?(?:basic|token|bot)) +)([\w.+/=~|-]{15,}[\w+/=-])",
        lambda token: _is_given(token) and is_password_like(token),
    ),
    # As in `curl -u ann:PASSWORD`.
    _Shape("curl ", r"(\bcurl (?:[^\s|;&]{1,200}+ ){0,12}?(?:-u|--user) [\"']?[\w.@-]{1,100}:)([^\s\"'`]{4,})"),
    _Shape(
        "mysql|mariadb",  # mysql -u root -pPASSWORD
        rf"(\b(?:mysql|mariadb)[a-z-]{{0,10}}{_OPTIONS} -p[\"']?)(?![\d.]{{1,20}}:\d)([^\s\"'`]{{4,}})",
    ),
    # `-p` could be a port, path or package, so only mask it in a command that logs in or names a user.
    _Shape(" -p ", rf"({_LOGIN}(?: [\w.:/-]{{1,100}}+)??{_OPTIONS} -p [\"']?+){_ARGUMENT}", _is_chosen),
    _Shape("machine ", r"((?:\A|\s)machine \S{1,200}+\s{1,20}+login \S{1,200}+\s{1,20}+password )(\S++)"),  # .netrc
    _Shape(
        "(?i)cookie: ",  # Cookies such as `theme=dark` are not secrets. Mask everything from the first one that is.
        r"((?i:\bcookie): (?:[\w.-]{1,100}+=[^\s;\"'`]{0,11}+; ?){0,20}+[\w.-]{1,100}+=)"
        r"([^\s;\"'`]{12,}+(?:; ?(?!(?i:path|domain|expires|max-age|samesite)=)[\w.-]{1,100}+=[^\s;\"'`]*+)*+)",
    ),
)


def mask_shapes(text: str) -> str:
    """Replace all matches of these shapes with `MASK`."""
    for shape in _SHAPES:
        if re.search(shape.sign, text):
            text = re.sub(shape.pattern, partial(_mask_match, shape), text, flags=re.ASCII)
    return text


def _mask_match(shape: _Shape, match: re.Match[str]) -> str:
    return match[1] + MASK if shape.is_secret(match[2][:_JUDGED_CHARACTERS]) else match[0]
