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
    r"AGE-SECRET-KEY-1[A-Z0-9]{58}",
    r"eyJ[\w-]{8,}+\.eyJ[\w-]{8,}+\.[\w-]*",  # a JSON Web Token
)
_NAME = r"(?i:(?:api|access|secret|private|account|auth|token)[_-]?key|secret|token|passw(?:or)?d)"
# A value with a digit and a letter, and without the dots and brackets of code such as `token = config.token2`.
_VALUE = r"(?=[\w+/=~-]{0,200}\d)(?=[\w+/=~-]{0,200}[A-Za-z])[\w+/=~-]{16,}+(?![(\[]|\.\w)"
_SHAPES = (
    # A key that was cut off ends with its last line of Base64.
    (
        r"()-----BEGIN [A-Z ]{0,20}PRIVATE KEY(?: BLOCK)?-----"
        r"(?:(?:\s|\\[nr])*+(?:(?:Proc-Type|DEK-Info|Version|Comment):[^\n\\]*|[A-Za-z0-9+/=]{16,}))++"
        r"(?:[\s\\A-Za-z0-9+/=]{0,80}-----END [A-Z ]{0,20}PRIVATE KEY(?: BLOCK)?-----)?"
    ),
    rf"()(?:(?<![\w-])|(?<=\\n))(?:{'|'.join(_TOKENS)})",
    r"(://[^\s:/@]{0,100}:)[^\s/]{1,200}(?=@[\w\[])",
    r"(hooks\.slack\.com/services/)[\w/]{20,}",
    r"((?i:\bbearer|authorization[\"']?: ?[\"']?(?:basic|token)) +)(?=[\w.+/=~-]{0,200}[\d=])[\w.+/=~-]{16,}",
    rf"({_NAME}[\"']? {{0,9}}[:=] {{0,9}}[\"']?){_VALUE}",
    r"((?:PASSW(?:OR)?D=|(?i:passw(?:or)?d)[\"']? ?[:=] ?(?=[\"']))[\"']?)(?![$<{])[^\s\"']{6,}",
)
"""The first group of each stays, to say what was masked."""


def mask_secrets(text: str) -> str:
    """Return a text with `MASK` in place of its secrets. Masking it again changes nothing."""
    for shape in _SHAPES:
        text = re.sub(shape, rf"\1{MASK}", text, flags=re.ASCII)
    return text
