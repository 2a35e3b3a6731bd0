"""Mask the values of assignments, such as `DB_PASS=…`, `"apiKey": "…"` and `--token …`.

No list of names decides. A value of random characters is masked under any name, and a name that speaks of a secret only
lowers the bar, down to a password of plain words.
"""

from __future__ import annotations

import re
from enum import IntEnum
from functools import lru_cache

from mnemolog.domain.masking.password_names import IS_PARTICLES, IS_WORDS, NAMES
from mnemolog.domain.masking.values import (
    MASK,
    is_hexadecimal,
    is_location,
    is_password_like,
    is_placeholder,
    is_random,
)

_JUDGED_CHARACTERS = 200
"""Only the beginning of a value is judged. Otherwise a run of assignments would take quadratic time."""
_QUOTE = r"\\?[\"'`]"
_OPENING_QUOTES = r"\u00ab\u2018\u201c\u201e\u300c\u300e"
_GAP = r"[ \t\u00a0\u202f\u3000]{0,40}+"
_QUALIFIER = r"[^\x00-\x7f\s\u3000-\u3002\uff01-\uff1f]{0,10}+(?: [^\s\d:=_\".,\uff1a]{1,20}+){0,5}+(?=\"?\s?[:\uff1a])"
"""Many languages say whose password it is after the name: "contraseña de la base de datos: …"."""
_TRANSLATED_NAME = f"(?iu:(?:{NAMES})(?:{_QUALIFIER})?)|"
_ASSIGNMENT = (
    rf"(?a)(?:\\n|(?<![\w.-])|(?=[^\x00-\x7f]))(?P<docker>(?<=ENV )(?<![^\n]ENV ))?"
    rf"(?P<name><translated>-{{0,2}}[A-Za-z_][\w.-]{{0,80}}+)(?:"
    r"(?P<tight>=(?![\s>]|=[= ]))"
    r"|(?P<declared>(?(docker) {1,40}+(?![ =])|(?!)))"  # a Dockerfile's `ENV NAME value`
    rf"|(?P<field>\"?\r?\n[ \t]{{1,40}}value: |>(?=[^\s<]{{1,200}}+</))"  # Kubernetes, XML
    # A name may be followed by its own quote, bracket or emphasis, and by a type.
    rf"|(?:{_QUOTE})?\]?\*{{0,2}}(?:: ?[A-Za-z]{{1,12}}(?= ?=))?"
    rf"(?: (?:{IS_WORDS})|{IS_PARTICLES})?{_GAP}(?::=|=>|=(?!=)|:(?!:|//)|[\uff1a\uff1d])(?:\*\*)?{_GAP}"
    rf"|(?P<beside>(?:[\"'], ?(?=[\"'])|`? (?:(?:is:?|{IS_WORDS}) )?+(?!-)|{IS_PARTICLES} ?)"
    r"(?=(?:\u00ab )?[^\s\d]{0,40}+\d))"
    rf")(?=\S)(?:[{_OPENING_QUOTES}] ?|(?P<quote>{_QUOTE}))?"
)
_NAME_WORD = r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])"
_PASSCODE_NAME = r"(?:pass(?:word|wd|phrase|code)|(?<![a-z])(?:pass|pwd?|pin|mnemonic))$"
_CREDENTIAL_NAME = r"(?:secret|token|credentials?|(?:api|access|secret|private|account|auth|token) ?key)$"
_HINT = r"secret|passw|token(?!s|i[sz])|credential|key\b|\b(?:pass|pwd|keys|auth|salt|pepper|seed|signature|cookies?)\b"
_DESCRIPTION = (
    r"\b(?:ids?|[ug]uid|sha|hash|digest|checksum|integrity|commit|head|rev|revision|ref|version|tag|branch|name|type"
    r"|file|path|dir|url|uri|host|address|model|format|pattern|regex|prefix|header)$"
)
"""The last word of a name whose value is public, or describes a secret without being one."""
_CODE_SIGN = r"[(\[{<\\]|[A-Za-z_]\??(?:\.|::|->)[A-Za-z_]"
_UNSPACED = r"\u0e00-\u0eff\u3005\u3040-\u30ff\u3400-\u9fff\uac00-\ud7af"
_PUNCTUATION = r"\u00ab\u00bb\u060c\u0964\u2000-\u206f\u3000-\u303f\uff08\uff09\uff0c\uff1b"
_SPACED_CHARACTER = rf"[^\s{_UNSPACED}{_PUNCTUATION}]"
_UNSPACED_PART = rf"(?:(?<![\w!])[{_UNSPACED}]{{1,12}}+|[{_UNSPACED}]{{1,4}}+)(?=[!-~]{{3}})"
"""In scripts without spaces, the sentence continues right after a password. So only a few such letters count.

They do not count at the end of the value.
"""
_LONG_RUN = r"(?=[!-~]{16})\S{0,24}?[A-Za-z\d]{4}"
_SETTING_LINE = r"(?:# ?|export )?[A-Za-z_][\w.]*=(?:\S*|\".*\"|'.*')"
_LINE_START = r"(?:\A|\n)[ \t]*(?:(?:#|-|export|set|ENV) *)?\Z"


class _Bar(IntEnum):
    """The threshold that a value must meet to be masked. Each higher level masks more values."""

    NOTHING = -1
    LONG_RANDOM = 0
    RANDOM = 1
    PASSWORD_LIKE = 2
    ANY_WORD = 3
    ANY_TEXT = 4


_LEAST_CHARACTERS = {_Bar.LONG_RANDOM: 24, _Bar.RANDOM: 16, _Bar.PASSWORD_LIKE: 8, _Bar.ANY_WORD: 6, _Bar.ANY_TEXT: 4}


def mask_assignments(text: str) -> str:
    """Return a text with `MASK` in place of the values that are secrets."""
    if not re.search(r"[:=>\d\uff1a\uff1d]|ENV ", text):
        return text
    translated = _TRANSLATED_NAME if re.search(NAMES, text.lower()) else ""  # It is slow to compile.
    pattern = re.compile(_ASSIGNMENT.replace("<translated>", translated))
    pieces = []
    copied = position = 0
    while assignment := pattern.search(text, position):
        position = assignment.end()
        if (end := _find_secret_end(assignment)) is not None:
            pieces += [text[copied:position], MASK]
            copied = position = end
    return "".join([*pieces, text[copied:]])


def _find_secret_end(assignment: re.Match[str]) -> int | None:
    """Return where the value ends, if it is a secret."""
    bar = _choose_bar(assignment)
    if bar is _Bar.NOTHING:
        return None
    text = assignment.string
    start = assignment.end()
    if bar <= _Bar.RANDOM and not re.match(_LONG_RUN, _look_ahead(assignment)):  # Most assignments end here.
        return None

    extent = re.compile(_choose_extent(assignment, bar))
    value = _read_value(extent, text, start, start + _JUDGED_CHARACTERS)
    # People choose short passwords, so the name decides on the length, even where the value must look like one.
    is_labelled = not assignment["beside"] and _weigh_name(assignment["name"]) is _Bar.ANY_WORD
    if len(value) < _LEAST_CHARACTERS[max(bar, _Bar.ANY_WORD) if is_labelled else bar]:
        return None
    if not _is_secret(value, bar) or (not assignment["quote"] and _is_code(value, assignment)):
        return None

    return start + len(_read_value(extent, text, start, len(text)))


def _read_value(extent: re.Pattern[str], text: str, start: int, end: int) -> str:
    value = extent.match(text, start, end)
    return value[0] if value else ""


@lru_cache(maxsize=256)
def _weigh_name(name: str) -> _Bar:
    translated = re.search(NAMES, name.lower())
    if translated and translated.end() == len(name):
        return _Bar.ANY_WORD
    words = " ".join(re.findall(_NAME_WORD, name)).lower()
    if re.search(_PASSCODE_NAME, words) and words not in {"pass", "pin", "pwd"}:  # Alone, these mean other things, too.
        return _Bar.ANY_WORD
    if re.search(_CREDENTIAL_NAME, words) or words == "pwd":
        return _Bar.PASSWORD_LIKE
    if translated and not translated.start() and not re.search("[_.]", name):  # The name has a qualifier.
        return _Bar.PASSWORD_LIKE
    return _Bar(bool(re.search(_HINT, words)) - bool(re.search(_DESCRIPTION, words)))


def _choose_bar(assignment: re.Match[str]) -> _Bar:
    name = assignment["name"]
    bar = _weigh_name(name)
    if assignment["beside"]:  # Without a sign, the two may be any neighbours in a sentence or a list.
        if bar <= _Bar.LONG_RANDOM or name.lower() == "pass":
            return _Bar.NOTHING
        is_stated = name.startswith("--") or bar is _Bar.ANY_WORD
        return min(bar, _Bar.PASSWORD_LIKE if is_stated else _Bar.RANDOM)

    # A variable of the environment is in capitals, but so is a label such as `BEFORE:`.
    if name.isupper() and (assignment["tight"] or "_" in name or bar > _Bar.LONG_RANDOM):
        bar = _Bar(bar + 1)
    if assignment["quote"] or assignment["field"] or _is_setting(assignment):
        return bar
    # A plain word after a colon may be a type, or begin a sentence.
    return bar if bar is _Bar.ANY_TEXT and _is_yaml(assignment) else min(bar, _Bar.PASSWORD_LIKE)


def _is_yaml(assignment: re.Match[str]) -> bool:
    """Tell whether a value is plain words up to the end of its line. Several words count only in an indented line."""
    is_indented = re.search(r"(?:\A|\n) {2,40}\Z", _look_behind(assignment))
    return bool(re.match(rf"\w+(?: \w+){'*' if is_indented else '{0}'}\r?(?:\n|\Z)", _look_ahead(assignment)))


def _is_setting(assignment: re.Match[str]) -> bool:
    """Tell whether an assignment is from a shell, a settings file or a connection string, rather than from code."""
    if not assignment["tight"]:
        return bool(assignment["declared"])
    name = assignment["name"]
    before = _look_behind(assignment)
    if name.isupper() or name.startswith("--") or before.endswith((";", "?", "&")):
        return True
    line = _look_ahead(assignment).partition("\n")[0].rstrip()
    return bool(re.search(_LINE_START, before)) and not line.endswith((",", ")"))


def _choose_extent(assignment: re.Match[str], bar: _Bar) -> str:
    """Return the pattern of the whole value."""
    if quote := assignment["quote"]:
        return rf"(?:(?!{re.escape(quote)})(?:\\.|[^\r\n]))*+"
    if assignment["field"] == ">":
        return "[^<]*+"
    if bar is _Bar.ANY_TEXT and not assignment["tight"] and _is_yaml(assignment):
        return r"[\w ]*+"

    before = _look_behind(assignment)
    if not _is_setting(assignment) or not re.search(_LINE_START, before):
        ends = {"?": "&#", "&": "&#", ";": ";"}.get(before[-1:], "") if assignment["tight"] else ""
        # Closing quotes and the punctuation of a sentence belong to the text around, and so does the next pair.
        around = r"[\"'`*.,;:?)\]}]{1,6}+(?:\s|\Z)|[;,&][A-Za-z ]{2,20}=|[\"'],|\\n"
        return rf"(?:(?!{around})(?:{_choose_characters(assignment, bar)})(?<![{ends}`]))*+"

    if bar >= _Bar.ANY_WORD and _takes_line(assignment):
        return r"(?:\S|[ \t]{1,9}+(?![\s#]|\\\r?\n|\Z|[A-Z_]{2,80}=))*+"
    return r"\S*+"


def _choose_characters(assignment: re.Match[str], bar: _Bar) -> str:
    """Return the pattern of a piece of a value. A password that somebody chose may have any letters."""
    if bar < _Bar.PASSWORD_LIKE or assignment.string.isascii():
        return "[!-~]"
    return _SPACED_CHARACTER if assignment["beside"] else f"{_SPACED_CHARACTER}|{_UNSPACED_PART}"


def _takes_line(assignment: re.Match[str]) -> bool:
    """Tell whether the words after a variable's first one belong to its value, and not to a command or a sentence."""
    line, _, below = _look_ahead(assignment).partition("\n")
    first_word, *words = line.split() or [""]
    if not words or is_placeholder(first_word):
        return False
    if first_word.isalpha() and not (len(first_word) >= _LEAST_CHARACTERS[_Bar.RANDOM] and is_random(first_word)):
        return True
    above = _look_behind(assignment).rpartition("\n")[0].rpartition("\n")[2]
    is_in_file = any(re.fullmatch(_SETTING_LINE, other.strip()) for other in (above, below.partition("\n")[0]))
    return is_in_file or all(word[0].isalnum() and is_password_like(word) for word in words)


def _look_behind(assignment: re.Match[str]) -> str:
    start = assignment.start("name")
    return assignment.string[max(start - _JUDGED_CHARACTERS, 0) : start]


def _look_ahead(assignment: re.Match[str]) -> str:
    return assignment.string[assignment.end() : assignment.end() + _JUDGED_CHARACTERS]


def _is_secret(value: str, bar: _Bar) -> bool:
    if is_placeholder(value) or is_location(value):
        return False
    if MASK in value and " " not in value:  # A shape has taken a part of it.
        return bar >= _Bar.PASSWORD_LIKE
    if bar >= _Bar.ANY_WORD:
        return not re.fullmatch(r"[A-Z][a-z]+(?: [a-z\d]+){2,}[.!]?", value) or bar is _Bar.ANY_TEXT  # a message

    if " " in value:
        return False
    if bar is _Bar.PASSWORD_LIKE:
        return is_password_like(value)
    if bar is _Bar.RANDOM:
        return is_random(value)
    is_base64 = re.fullmatch(r"(?=.*[a-z])(?=.*[A-Z])[\w+/-]+=*", value)
    return bool(is_base64) and is_random(value) and not is_hexadecimal(value)


def _is_code(value: str, assignment: re.Match[str]) -> bool:
    """Tell whether an unquoted value is an expression or an identifier in code."""
    if is_random(value):
        return False
    if _is_setting(assignment):
        return bool(re.match(r"[a-z]+\.(?:env\.|[\w.]+[(\[])", value))
    if re.search(_CODE_SIGN, value):
        return True
    # In YAML, a password such as `hunter22` has the form of a name.
    is_password = _weigh_name(assignment["name"]) is _Bar.ANY_WORD and "pass" not in value.lower()
    return bool(re.fullmatch(r"[&*!@$]*\w+", value)) and not is_password and not assignment["name"].startswith("--")
