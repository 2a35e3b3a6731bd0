"""English and Chinese stop words. Other languages rely on word frequency alone."""

from __future__ import annotations

import re

_WORDS = """
a an the this that these those some any each every both other such all
i me my mine myself you your yours yourself he him his himself she her hers herself it its itself
we us our ours ourselves they them their theirs themselves
what which who whom whose when where why how
am is are was were be been being do does did doing have has had having can could shall should will would might must
of in on at to from by for with about as into onto over under up down out off through during between
and or but if so than then because while there here too very just also
s t d m ll re ve
"""
_STOP_WORDS = frozenset(_WORDS.split())
_CHINESE = re.compile(
    "为什么|什么|什麼|怎么样|怎么|多少|哪[里儿个些]?|[我你他她][们們]?|[这那][个些]|[的了吗嗎呢吧啊是在有谁]"
)
_PUNCTUATION = re.compile("[\\s.,;:!?()\\[\\]{}\"'`\u2018\u2019\u201c\u201d\u3001\u3002]+|^[-*#=_/|]+$")


def is_stop_word(word: str) -> bool:
    """Return whether a word is a stop word or only punctuation. Abbreviations such as `IT` and `US` are not."""
    if word.isalpha():  # Fast path for words without punctuation.
        return word.lower() in _STOP_WORDS and not (len(word) > 1 and word.isupper())
    parts = [part for part in _PUNCTUATION.split(word) if part]
    return all(part.lower() in _STOP_WORDS and not (len(part) > 1 and part.isupper()) for part in parts)


def strip_chinese_stop_words(text: str) -> str:
    """Replace Chinese stop words with spaces, since splitting on whitespace cannot find them."""
    return text if text.isascii() else _CHINESE.sub(" ", text)
