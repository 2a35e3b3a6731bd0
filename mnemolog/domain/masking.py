"""Mask well-known shapes of keys and tokens in a text.

Only shapes that are almost never anything else are masked. Each pattern takes linear time, also on a hostile text.
"""

from __future__ import annotations

import re

MASK = "[masked]"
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
    r"AGE-SECRET-KEY-1[A-Z0-9]{58}",
    r"eyJ[\w-]{8,}+\.eyJ[\w-]{8,}+\.[\w-]*",  # a JSON Web Token
)
_NAME = r"(?i:(?:api|access|secret|private|account|auth|token)[_-]?key|secret|token|passw(?:or)?d)"
# A value has a digit and a letter, and lacks the dots and brackets of code such as `token = config.token2`. Only its
# first 200 characters are looked at, or a long run of assignments would be scanned again from each of them.
_ANY_VALUE = r"(?={0}{{0,200}}\d)(?={0}{{0,200}}[A-Za-z]){0}{{{1},200}}+(?![(\[]|\.\w){0}*"
_VALUE = _ANY_VALUE.format(r"[\w+/=~-]", 16)
_PASSWORD = _ANY_VALUE.format(r"[\w+/=~!@#%^&*-]", 16)
# Quotes, a variable of the shell and an option of a command rule out code, so a shorter value counts there.
_SHORT_VALUE = _ANY_VALUE.format(r"[\w+/=~!@#%^*-]", 8)
_QUOTE = r"\\?[\"'`]"
# What may stand between a name and its value: its own quote, bracket or emphasis, a type, and one of the usual signs.
_ASSIGNS = rf"(?:{_QUOTE})?\]?\*{{0,2}}(?:: ?[A-Za-z]{{1,12}}(?= ?=))? {{0,9}}(?::=|=>|[:=])\*{{0,2}} {{0,9}}"
_CONSTANT = r"(?:API_?KEY|SECRET(?:_KEY)?|ACCESS_KEY|TOKEN|PASSWORD)"
_OPTIONS = r"(?: -[^\s|;&]{1,100}+(?: [^\s|;&-][^\s|;&]{0,100}+)?+){0,8}?"
_SHAPES = (
    # A key that was cut off ends with its last line of Base64.
    (
        r"()-----BEGIN [A-Z ]{0,20}PRIVATE KEY(?: BLOCK)?-----"
        r"(?:(?:\s|\\[nr])*+(?:(?:Proc-Type|DEK-Info|Version|Comment):[^\n\\]*|[A-Za-z0-9+/=]{16,}))++"
        r"(?:[\s\\A-Za-z0-9+/=]{0,80}-----END [A-Z ]{0,20}PRIVATE KEY(?: BLOCK)?-----)?"
    ),
    rf"()(?:(?<![\w-])|(?<=\\n))(?:{'|'.join(_TOKENS)})",
    r"(://[^\s:/@]{0,100}:)[^\s/]{1,200}(?=@[\w\[])",
    # A password in Base64 may have slashes. What begins with a number and a slash is a port and a path.
    r"(://[^\s:/@]{0,100}:)(?!(?:\d{1,5}|(?i:port))/)[A-Za-z0-9+][A-Za-z0-9+/=]{7,200}(?=@[\w\[])",
    r"(hooks\.slack\.com/services/)[\w/]{20,}",
    r"((?i:\bbearer|authorization[\"']?: ?[\"']?(?:basic|token)) +)(?=[\w.+/=~-]{0,200}[\d=])[\w.+/=~-]{16,}",
    rf"((?i:passw(?:or)?d): +){_PASSWORD}",
    rf"({_NAME}{_ASSIGNS}(?:{_QUOTE})?|{_CONSTANT}(?:[\"'], ?[\"']| )){_VALUE}",
    rf"({_NAME}{_ASSIGNS}{_QUOTE}|(?:API_?KEY|SECRET(?:_KEY)?|TOKEN)=){_SHORT_VALUE}",
    rf"(--(?:[a-z]{{1,20}}-){{0,2}}{_NAME}[ =][\"']?)(?!-){_SHORT_VALUE}",
    r"(\bcurl (?:[^\s|;&]{1,200}+ ){0,12}?(?:-u|--user) [\"']?[\w.@-]{1,100}:)(?![$<{])[^\s\"']{4,}",
    rf"(\b(?:mysql|mariadb)[a-z-]{{0,10}}{_OPTIONS} -p[\"']?)(?![$<{{]|[\d.]{{1,20}}:\d)[^\s\"']{{4,}}",
    r"((?i:\bcookie): [\w.-]{1,100}=)(?![$<{\[])[^\n\"']{16,}",
    r"((?:PASSW(?:OR)?D=|(?i:passw(?:or)?d)[\"']? ?[:=] ?(?=[\"']))[\"']?)(?![$<{])[^\s\"']{6,}",
)
"""The first group of each stays, to say what was masked."""


def mask_secrets(text: str) -> str:
    """Return a text with `MASK` in place of its secrets. Masking it again changes nothing."""
    for shape in _SHAPES:
        text = re.sub(shape, rf"\1{MASK}", text, flags=re.ASCII)
    return text
