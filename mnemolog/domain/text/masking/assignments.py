"""Mask the values of assignments, such as `DB_PASS=…`, `"apiKey": "…"` and `--token …`.

There is no fixed list of names. Random-looking values are masked under any name, and a name that suggests a secret just
lowers the threshold (the *bar*), down to passwords made of plain words.

1. Find a name and the separator before its value (`_compile_assignment`).
2. Choose the bar from the name, and from how clearly this is an assignment (`_choose_bar`).
3. Find where the value ends (`_choose_extent`).
4. Mask the value if it meets the bar and is not code (`_is_secret`, `_is_code`).
"""

from __future__ import annotations

import re
from enum import IntEnum
from functools import cache, lru_cache

from mnemolog.domain.text.masking.password_names import IS_PARTICLES, IS_WORDS, NAMES
from mnemolog.domain.text.masking.values import (
    MASK,
    is_hexadecimal,
    is_location,
    is_password_like,
    is_placeholder,
    is_random,
)

_JUDGED_CHARACTERS = 200
"""Only the start of a value is checked, so that a long run of assignments does not take quadratic time."""

# ---- an assignment, up to the start of its value ---------------------------------------------------------------------

_ANY_SIGN = r"[:=>\d\uff1a\uff1d]|ENV "
"""A quick prefilter for assignments. It includes digits, to catch `password is hunter2`."""
_QUOTE = r"\\?[\"'`]"  # a quote, which may be escaped inside JSON
_GAP = r"[ \t\u00a0\u202f\u3000]{0,40}+"

# A name starts at a word boundary, or after an escaped newline in JSON.
_NAME_START = r"(?:\\n|(?<![\w.-])|(?=[^\x00-\x7f]))"
_AFTER_ENV = r"(?P<docker>(?<=ENV )(?<![^\n]ENV ))?"  # set if the line begins with `ENV `
_ASCII_NAME = r"-{0,2}[A-Za-z_][\w.-]{0,80}+"  # e.g. DB_PASS, spring.datasource.password, --token
_QUALIFIER = r"[^\x00-\x7f\s\u3000-\u3002\uff01-\uff1f]{0,10}+(?: [^\s\d:=_\".,\uff1a]{1,20}+){0,5}+(?=\"?\s?[:\uff1a])"
"""Many languages put a qualifier after the name, as in "contraseña de la base de datos: …"."""
_TRANSLATED_NAME = f"(?iu:(?:{NAMES})(?:{_QUALIFIER})?)"  # e.g. Passwort, 密码

_TIGHT = r"(?P<tight>=(?![\s>]|=[= ]))"  # matches NAME=value, but not `name=> x` or `name== x`
_DECLARED = r"(?P<declared>(?(docker) {1,40}+(?![ =])|(?!)))"  # matches Docker's `ENV NAME value` only
_KUBERNETES_FIELD = r"\"?\r?\n[ \t]{1,40}value: "  # matches `- name: DB_PASS` followed by `value: …`
_XML_FIELD = r">(?=[^\s<]{1,200}+</)"  # e.g. <password>value</password>
_FIELD = f"(?P<field>{_KUBERNETES_FIELD}|{_XML_FIELD})"

_NAME_END = rf"(?:{_QUOTE})?\]?\*{{0,2}}"  # the end of "name", env["name"] or **name**
_TYPE = r"(?:: ?[A-Za-z]{1,12}(?= ?=))?"  # the type in `name: str = …`
_IS = rf"(?: (?:{IS_WORDS})|{IS_PARTICLES})?"  # the verb in `Passwort lautet: …`
# Matches :=, =>, = and : and their wide forms, but not ==, :: or ://.
_SIGN = r"(?::=|=>|=(?!=)|:(?!:|//)|[\uff1a\uff1d])(?:\*\*)?"
_SPACED = f"{_NAME_END}{_TYPE}{_IS}{_GAP}{_SIGN}{_GAP}"  # e.g. name = value, "name": value

_NEXT_ARGUMENT = r"[\"'], ?(?=[\"'])"  # e.g. set("name", "value")
_NEXT_WORD = rf"`? (?:(?:is:?|{IS_WORDS}) )?+(?!-)|{IS_PARTICLES} ?"  # e.g. --token value, password is value
_BEFORE_DIGIT = r"(?=(?:\u00ab )?[^\s\d]{0,40}+\d)"  # matches `hunter2`, but not `required`
_BESIDE = f"(?P<beside>(?:{_NEXT_ARGUMENT}|{_NEXT_WORD}){_BEFORE_DIGIT})"

_TYPOGRAPHIC_QUOTE = r"[\u00ab\u2018\u201c\u201e\u300c\u300e] ?"  # e.g. « „ 「
_VALUE_START = rf"(?=\S)(?:{_TYPOGRAPHIC_QUOTE}|(?P<quote>{_QUOTE}))?"

# ---- names, in lower case and with spaces between their words --------------------------------------------------------

_NAME_WORD = r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])"  # splits apiKey or API_KEY into words
_PASSCODE_NAME = r"(?:pass(?:word|wd|phrase|code)|(?<![a-z])(?:pass|pwd?|pin|mnemonic))$"
"""Names for secrets that people choose, such as "db password" or "smtp pass"."""
_AMBIGUOUS_NAMES = frozenset({"pass", "pin", "pwd"})
"""Names that are too ambiguous to indicate a password on their own."""
_CREDENTIAL_NAME = r"(?:secret|token|credentials?|(?:api|access|secret|private|account|auth|token) ?key)$"
"""Names for secrets that services issue, such as "client secret" or "openai api key"."""
_HINT = r"secret|passw|token(?!s|i[sz])|credential|key\b|\b(?:pass|pwd|keys|auth|salt|pepper|seed|signature|cookies?)\b"
"""Words anywhere in a name that suggest a secret, as in "secret key base" or "hash salt", but not "max tokens"."""
_DESCRIPTION = (
    r"\b(?:ids?|[ug]uid|sha|hash|digest|checksum|integrity|commit|head|rev|revision|ref|version|tag|branch|name|type"
    r"|file|path|dir|url|uri|host|address|model|format|pattern|regex|prefix|header)$"
)
"""Final words that mark a value as public, or as only describing a secret, as in "commit sha" or "key file"."""

# ---- the text around an assignment -----------------------------------------------------------------------------------

_LINE_START = r"(?:\A|\n)[ \t]*(?:(?:#|-|export|set|ENV) *)?\Z"  # the text before the name in `export NAME=…`
_INDENTATION = r"(?:\A|\n) {2,40}\Z"
_SETTING_LINE = r"(?:# ?|export )?[A-Za-z_][\w.]*=(?:\S*|\".*\"|'.*')"  # e.g. PORT=5432, or # TITLE="My shop"
_LAST_WORD = r"\w+\r?(?:\n|\Z)"  # a single word at the end of a line
_LAST_WORDS = r"\w+(?: \w+)*\r?(?:\n|\Z)"  # one or more words at the end of a line

# ---- how far a value goes --------------------------------------------------------------------------------------------

_SURROUNDINGS = r"[\"'`*.,;:?)\]}]{1,6}+(?:\s|\Z)|[;,&][A-Za-z ]{2,20}=|[\"'],|\\n"
"""Matches what follows an inline value: closing quotes and punctuation (`…").`), or the next pair (`;User Id=`)."""
_ENDS_BY_SEPARATOR = {"?": "&#", "&": "&#", ";": ";"}
"""Maps the character before a name to those that end its value, as in `?key=…&page=2` or `Server=db;Password=…;`."""
_REST_OF_LINE = r"(?:\S|[ \t]{1,9}+(?![\s#]|\\\r?\n|\Z|[A-Z_]{2,80}=))*+"
"""Matches words up to a comment, continuation or next variable, such as `correct horse` in `correct horse # old`."""
_UNSPACED = r"\u0e00-\u0eff\u3005\u3040-\u30ff\u3400-\u9fff\uac00-\ud7af"  # Thai, Lao, Japanese, Chinese, Korean
_PUNCTUATION = r"\u00ab\u00bb\u060c\u0964\u2000-\u206f\u3000-\u303f\uff08\uff09\uff0c\uff1b"  # « » … 。
_SPACED_CHARACTER = rf"[^\s{_UNSPACED}{_PUNCTUATION}]"  # any character of a password such as `Müller#7`
_UNSPACED_PART = rf"(?:(?<![\w!])[{_UNSPACED}]{{1,12}}+|[{_UNSPACED}]{{1,4}}+)(?=[!-~]{{3}})"
"""Matches a few characters of an unspaced script inside a password, but not the sentence that follows it.

For example, the password in `小明2024请保密` is `小明2024`.
"""

# ---- values ----------------------------------------------------------------------------------------------------------

_LONG_RUN = r"(?=[!-~]{16})\S{0,24}?[A-Za-z\d]{4}"
"""A cheap prefilter for random values, which need 16 characters without a space and four alphanumerics in a row."""
_MESSAGE = r"[A-Z][a-z]+(?: [a-z\d]+){2,}[.!]?"  # a sentence, e.g. "Must have 8 characters."
_BASE64 = r"(?=.*[a-z])(?=.*[A-Z])[\w+/-]+=*"  # e.g. dGhpcyBpcw==
_LOOKUP = r"[a-z]+\.(?:env\.|[\w.]+[(\[])"  # e.g. process.env.KEY, os.environ["KEY"]
_CODE_SIGN = r"[(\[{<\\]|[A-Za-z_]\??(?:\.|::|->)[A-Za-z_]"  # e.g. read_key(), user?.token, self->key
_IDENTIFIER = r"[&*!@$]*\w+"  # e.g. new_password, $token, &key


class _Bar(IntEnum):
    """The threshold that a value must meet to be masked. Each higher level masks more values."""

    NOTHING = -1  # e.g. commit_sha
    LONG_RANDOM = 0  # any other name
    RANDOM = 1  # e.g. signing_key
    PASSWORD_LIKE = 2  # e.g. api_key
    ANY_WORD = 3  # e.g. password
    ANY_TEXT = 4  # e.g. DB_PASSWORD


_LEAST_CHARACTERS = {_Bar.LONG_RANDOM: 24, _Bar.RANDOM: 16, _Bar.PASSWORD_LIKE: 8, _Bar.ANY_WORD: 6, _Bar.ANY_TEXT: 4}


def mask_assignments(text: str) -> str:
    """Replace assigned values that are secrets with `MASK`."""
    if not re.search(_ANY_SIGN, text):
        return text

    pattern = _compile_assignment(with_translations=bool(re.search(NAMES, text.lower())))
    pieces = []
    copied = position = 0
    while assignment := pattern.search(text, position):
        position = assignment.end()
        end = _find_secret_end(assignment)
        if end is not None:
            pieces += [text[copied:position], MASK]
            copied = position = end
    return "".join([*pieces, text[copied:]])


@cache
def _compile_assignment(*, with_translations: bool) -> re.Pattern[str]:
    """Return the assignment pattern.

    Translated names are optional, because they are slow to compile and rarely needed.
    """
    name = f"{_TRANSLATED_NAME}|{_ASCII_NAME}" if with_translations else _ASCII_NAME
    link = f"{_TIGHT}|{_DECLARED}|{_FIELD}|{_SPACED}|{_BESIDE}"
    return re.compile(f"(?a){_NAME_START}{_AFTER_ENV}(?P<name>{name})(?:{link}){_VALUE_START}")


def _find_secret_end(assignment: re.Match[str]) -> int | None:
    """Return where a value ends if it is a secret, or None otherwise."""
    bar = _choose_bar(assignment)
    if bar is _Bar.NOTHING:
        return None
    if bar <= _Bar.RANDOM and not re.match(_LONG_RUN, _look_ahead(assignment)):  # Most assignments end here.
        return None

    text, start = assignment.string, assignment.end()
    extent = re.compile(_choose_extent(assignment, bar))
    value = _read_value(extent, text, start, start + _JUDGED_CHARACTERS)
    if len(value) < _choose_least_length(assignment, bar) or not _is_secret(value, bar):
        return None
    if not assignment["quote"] and _is_code(value, assignment):
        return None
    return start + len(_read_value(extent, text, start, len(text)))


def _read_value(extent: re.Pattern[str], text: str, start: int, end: int) -> str:
    value = extent.match(text, start, end)
    return value[0] if value else ""


def _choose_least_length(assignment: re.Match[str], bar: _Bar) -> int:
    """Return a secret's minimum length. Password names allow shorter values, because people choose short passwords."""
    is_labelled = not assignment["beside"] and _weigh_name(assignment["name"]) is _Bar.ANY_WORD
    return _LEAST_CHARACTERS[max(bar, _Bar.ANY_WORD) if is_labelled else bar]


@lru_cache(maxsize=256)
def _weigh_name(name: str) -> _Bar:
    """Return the masking threshold for a name on its own."""
    translated = re.search(NAMES, name.lower())
    words = " ".join(re.findall(_NAME_WORD, name)).lower()
    if translated and translated.end() == len(name):
        return _Bar.ANY_WORD
    if re.search(_PASSCODE_NAME, words) and words not in _AMBIGUOUS_NAMES:
        return _Bar.ANY_WORD

    has_qualifier = translated and translated.start() == 0 and not re.search("[_.]", name)
    if re.search(_CREDENTIAL_NAME, words) or words == "pwd" or has_qualifier:
        return _Bar.PASSWORD_LIKE

    has_hint = re.search(_HINT, words)
    if re.search(_DESCRIPTION, words):
        return _Bar.LONG_RANDOM if has_hint else _Bar.NOTHING
    return _Bar.RANDOM if has_hint else _Bar.LONG_RANDOM


def _choose_bar(assignment: re.Match[str]) -> _Bar:
    """Return the masking threshold for a name, adjusted for how clearly the text is an assignment."""
    name = assignment["name"]
    bar = _weigh_name(name)
    if assignment["beside"]:
        return _choose_bar_without_sign(name, bar)

    # Treat an uppercase name as an environment variable, unless it looks like a label such as `BEFORE:`.
    is_variable = name.isupper() and (assignment["tight"] or "_" in name or bar > _Bar.LONG_RANDOM)
    if is_variable:
        bar = _Bar(bar + 1)

    if assignment["quote"] or assignment["field"] or _is_setting(assignment):
        return bar
    if bar is _Bar.ANY_TEXT and _is_yaml(assignment):
        return bar
    return min(bar, _Bar.PASSWORD_LIKE)  # Don't mask a plain word after a colon, which may be a type or ordinary prose.


def _choose_bar_without_sign(name: str, bar: _Bar) -> _Bar:
    """Return the threshold for a name and value without a separator, which may just be adjacent words in a sentence."""
    if bar <= _Bar.LONG_RANDOM or name.lower() == "pass":
        return _Bar.NOTHING
    if name.startswith("--") or bar is _Bar.ANY_WORD:
        return min(bar, _Bar.PASSWORD_LIKE)
    return _Bar.RANDOM


def _is_yaml(assignment: re.Match[str]) -> bool:
    """Return whether a value looks like unquoted YAML: plain words up to the end of the line.

    It can only have several words if the line is indented.
    """
    is_indented = re.search(_INDENTATION, _look_behind(assignment))
    return bool(re.match(_LAST_WORDS if is_indented else _LAST_WORD, _look_ahead(assignment)))


def _is_setting(assignment: re.Match[str]) -> bool:
    """Return whether an assignment is from a shell, a settings file or a connection string, rather than from code."""
    if not assignment["tight"]:
        return bool(assignment["declared"])
    name = assignment["name"]
    before = _look_behind(assignment)
    if name.isupper() or name.startswith("--") or before.endswith((";", "?", "&")):
        return True
    line = _look_ahead(assignment).partition("\n")[0].rstrip()
    is_argument = line.endswith((",", ")"))
    return _begins_line(assignment) and not is_argument


def _begins_line(assignment: re.Match[str]) -> bool:
    return bool(re.search(_LINE_START, _look_behind(assignment)))


def _choose_extent(assignment: re.Match[str], bar: _Bar) -> str:
    if quote := assignment["quote"]:
        return rf"(?:(?!{re.escape(quote)})(?:\\.|[^\r\n]))*+"  # up to the same quote, unless it is escaped
    if assignment["field"] == ">":
        return "[^<]*+"  # up to the closing tag
    if bar is _Bar.ANY_TEXT and not assignment["tight"] and _is_yaml(assignment):
        return r"[\w ]*+"

    if not _is_setting(assignment) or not _begins_line(assignment):
        return _choose_inline_extent(assignment, bar)
    if bar >= _Bar.ANY_WORD and _takes_line(assignment):
        return _REST_OF_LINE
    return r"\S*+"


def _choose_inline_extent(assignment: re.Match[str], bar: _Bar) -> str:
    """Return a pattern for a value inside a sentence, command, URL or connection string."""
    separator = _look_behind(assignment)[-1:] if assignment["tight"] else ""
    ends = _ENDS_BY_SEPARATOR.get(separator, "")
    return rf"(?:(?!{_SURROUNDINGS})(?:{_choose_characters(assignment, bar)})(?<![{ends}`]))*+"


def _choose_characters(assignment: re.Match[str], bar: _Bar) -> str:
    """Return a pattern for a value's characters. Passwords that people choose can contain any letters."""
    if bar < _Bar.PASSWORD_LIKE or assignment.string.isascii():
        return "[!-~]"
    return _SPACED_CHARACTER if assignment["beside"] else f"{_SPACED_CHARACTER}|{_UNSPACED_PART}"


def _takes_line(assignment: re.Match[str]) -> bool:
    """Return whether the rest of the line is part of a variable's value, rather than a command or sentence."""
    line, _, below = _look_ahead(assignment).partition("\n")
    first_word, *words = line.split() or [""]
    if not words or is_placeholder(first_word):
        return False
    is_token = len(first_word) >= _LEAST_CHARACTERS[_Bar.RANDOM] and is_random(first_word)
    if first_word.isalpha() and not is_token:
        return True

    line_above = _look_behind(assignment).rpartition("\n")[0].rpartition("\n")[2]
    line_below = below.partition("\n")[0]
    is_in_file = any(re.fullmatch(_SETTING_LINE, other.strip()) for other in (line_above, line_below))
    return is_in_file or all(word[0].isalnum() and is_password_like(word) for word in words)


def _look_behind(assignment: re.Match[str]) -> str:
    start = assignment.start("name")
    return assignment.string[max(start - _JUDGED_CHARACTERS, 0) : start]


def _look_ahead(assignment: re.Match[str]) -> str:
    return assignment.string[assignment.end() : assignment.end() + _JUDGED_CHARACTERS]


def _is_secret(value: str, bar: _Bar) -> bool:
    if is_placeholder(value) or is_location(value):
        return False
    if MASK in value and " " not in value:  # The value is already partly masked.
        return bar >= _Bar.PASSWORD_LIKE
    if bar is _Bar.ANY_TEXT:
        return True
    if bar is _Bar.ANY_WORD:
        return not re.fullmatch(_MESSAGE, value)

    if " " in value:
        return False
    if bar is _Bar.PASSWORD_LIKE:
        return is_password_like(value)
    if bar is _Bar.RANDOM:
        return is_random(value)
    return bool(re.fullmatch(_BASE64, value)) and is_random(value) and not is_hexadecimal(value)


def _is_code(value: str, assignment: re.Match[str]) -> bool:
    """Return whether an unquoted value is an expression or an identifier in code."""
    if is_random(value):
        return False
    if _is_setting(assignment):
        return bool(re.match(_LOOKUP, value))
    if re.search(_CODE_SIGN, value):
        return True

    # After a password name or a command-line option, don't mistake a value such as `hunter22` for an identifier.
    name = assignment["name"]
    is_password = _weigh_name(name) is _Bar.ANY_WORD and "pass" not in value.lower()
    if is_password or name.startswith("--"):
        return False
    return bool(re.fullmatch(_IDENTIFIER, value))
