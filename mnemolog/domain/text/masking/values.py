"""Classify a value by its characters."""

from __future__ import annotations

import re

from mnemolog.domain.text.masking.password_names import NAMES

MASK = "[masked]"
_SAMPLE_CHARACTERS = 64  # How much of a value `is_random` examines.
_RANDOM_SHARE = 0.25
"""The share of unusual character pairs above which a value counts as random. Random text has at least 50%."""
_CONSONANT = "[b-df-hj-np-tv-xz]"
_CLUSTERS = (
    "b[bjlrs]|c[chklrst]|d[bdglrs]|f[flrt]|g[ghlnrs]|h[nrt]|k[ns]|l[dflpstv]|m[blmps]|n[cdfgklnpstv]|p[dhlprst]"
    "|r[cdfgklmnprstv]|s[chklmpqstw]|t[chlmprstw]|w[hnrs]|x[cpt]"
)
"""The pairs of consonants that are common in English words."""
_SIGN = r"[!#$%&*+;<=>?@^|~(){}\[\]\\]"  # punctuation that never appears in names
# Matches the first character of a pair that is rare in words: `k7`, `7k`, the `xQ` in `xQ9`, or `zq`.
_ODD_PAIR = (
    r"(?=[A-Za-z]\d|\d[A-Za-z]"
    r"|[a-z][A-Z](?![a-z]{2})|(?<![a-z])[a-z][A-Z]|[A-Z]{2}[a-z]"  # a case change that does not start a word
    rf"|(?![a-z][A-Z])(?i:(?!{_CLUSTERS}){_CONSONANT}{{2}}))."
)
_HEXADECIMAL = r"(?i:(?:0x)?[0-9a-f]{8}[0-9a-f-]{8,})"  # 16 or more hex digits, perhaps with a UUID's dashes

# Variables and template placeholders, with one line of examples per line of the pattern:
#   $DB_PASS  $env:KEY  $1  $(cat key)  %TOKEN%  %s
#   ${DB_PASS}  ${DB_PASS:-x}  #{token}  {{ vault.key }}
#   Bearer {token}  {config.key}  <your key>  [api key]
_REFERENCE = (
    r"\$(?:[A-Z_][A-Z0-9_]*|[a-z_]+|[a-z]+(?:[A-Z][a-z]+)+|env:\w+|\d)(?:[/:.-].*)?|\$\([a-z]+(?: .*|\))?|%\w+%|%[svq]"
    r"|.*[$#]\{(?:[A-Z_]{2}[A-Z\d_]*|[a-z]{2}[\w.]*)(?:[}(].*|:?[-?=].*)?|.*\{\{(?: .*|[\w.]+(?:\}\}.*)?)?"
    r"|[\w :-]*\{[\w.]*\}|\{!*[a-z][A-Za-z_.]*(?:[}(].*)?|<[\w .'/-]+>?|\[[\w -]+\]*"
)
_OMISSION = r"\.\.\.|…|\*\*\*|•••|(?i:x{4})|[_-](?:\*|xxx)$"  # e.g. sk-..., ****, xxxx, ghp_*
# Matches a placeholder word within a value, as in `your-key-here` or `CHANGE_ME`.
_EXAMPLE_WORD = (
    r"(?i)(?<![^\W_])(?:your\w*|example|sample|dummy|fake|placeholder|change(?:me|it)?|replace|insert|here|todo"
    r"|redacted)(?![^\W_])"
)
# Matches a value that is just the name of a secret, such as `password` or `my-api-key`.
_ITS_OWN_NAME = r"(?i)(?:[a-z]+[ _.-])*(?:(?:api)?key|secret|token|pass(?:word|wd)?|pwd)s?(?:[ _.-][a-z]+)*\.?"
_TRANSLATED_NAME = rf"(?:[^\W\d_]+ )?(?:{NAMES})"  # the same in other languages: `mein passwort`
_SWITCH = r"(?i)true|false|yes|no|on|off|null|nil|none|undefined|empty|unset|required|optional|string|(?:en|dis)abled"
_LOCATION = r"(?:~|\.{1,2}|[A-Za-z]:)?[/\\](?:[\w.:{}*@-]*[/\\]?)*+(?:\?.*)?"  # e.g. /run/secrets/db, ~/.ssh/key


def is_placeholder(value: str) -> bool:
    """Return whether a value is a placeholder: a variable, an ellipsis, or words such as `your-key-here`."""
    if value == MASK or re.fullmatch(_REFERENCE, value) or re.search(_OMISSION, value):
        return True
    if (
        re.fullmatch(_SWITCH, value)
        or re.fullmatch(_ITS_OWN_NAME, value)
        or re.fullmatch(_TRANSLATED_NAME, value.lower())
    ):
        return True
    return bool(re.search(_EXAMPLE_WORD, value)) and not is_random(value)


def is_location(value: str) -> bool:
    """Return whether a value is a URL, route or path, rather than Base64 that starts with a slash."""
    return bool(re.match(r"[a-z][\w+:.-]{0,30}://", value) or (re.fullmatch(_LOCATION, value) and not is_random(value)))


def is_random(value: str) -> bool:
    """Return whether a value is made of random characters rather than of words."""
    sample = value[:_SAMPLE_CHARACTERS]
    letters_and_digits = sum(map(str.isalnum, sample))
    return is_hexadecimal(sample) or len(re.findall(_ODD_PAIR, sample)) > letters_and_digits * _RANDOM_SHARE


def is_hexadecimal(value: str) -> bool:
    """Return whether a value looks like a hash or a UUID."""
    return bool(re.fullmatch(_HEXADECIMAL, value)) and not value.replace("-", "").isdigit()


def is_password_like(value: str) -> bool:
    """Return whether a value mixes letters with digits or symbols, and is not a slug such as `sessions-v2`."""
    is_slug = re.fullmatch(r"[a-z\d]+(?:[_.:/-][a-z\d]+)+|[A-Z\d]+(?:[_-][A-Z\d]+)+", value)
    has_letter = any(map(str.isalpha, value))
    return is_random(value) or bool(not is_slug and has_letter and re.search(rf"\d|{_SIGN}", value))
