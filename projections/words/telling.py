"""The words by which one text can be seen to repeat another."""

from __future__ import annotations

import re

from mnemolog.projections.words.stop_words import is_stop_word
from mnemolog.projections.words.terms import normalize_text

_UNSPACED = "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u30ff\u3400-\u4dbf\u4e00-\u9fff\uac00-\ud7af"
_WORD = re.compile(f"([{_UNSPACED}]+)|([^\\W_{_UNSPACED}]+)")
_DIGIT_GROUPS = re.compile(r"(?<![0-9])[0-9]++(?:[ .,'-][0-9]++)+")
"""It starts only at the first digit of a run, or a long number would take quadratic time."""
_ENDING = re.compile(r"(?<=[a-z]{3})(?:ing|ed|es|e|s)$")
_SENTENCE_END = re.compile("(?<=[.!?])\\s+|[\n\u3002\uff01\uff1f]")
_FILLERS = (
    "user assistant memory noted yes no not now ok okay please thanks thank hi hello sure don doesn didn isn",
    "der die das den dem des ein eine einen einem einer und oder aber ich du er sie es wir ihr",  # codespell:ignore
    "mein meine dein deine ihre ist sind war hat haben habe wird nicht mit von zu zum zur auf im",  # codespell:ignore
    "fur bei nach aus auch dass ja nein nutzer benutzer",
    "el la los las un una unos y o pero yo tu su mi sus son esta del al en con por para que se lo si usuario",
    "le les une et ou mais je il elle nous vous mon ma mes ton ta votre vos est sont de au aux dans sur avec pour",
    "pas ne ce qui l j c n qu oui non utilisateur",
    "我的 你的 您的 我们 用户 的是 这个 一个 好的",
)
_FILLER_WORDS = frozenset(" ".join(_FILLERS).split())


def find_telling_words(text: str) -> set[str]:
    """Return a text's words without case, accents and English endings, except those that any sentence has.

    Scripts without spaces count in pairs of characters. A number in groups, such as `66 66`, also counts as a whole.
    """
    plain = normalize_text(text)
    words = {re.sub(r"\D", "", number) for number in _DIGIT_GROUPS.findall(plain)}
    for unspaced, word in set(_WORD.findall(plain)):
        if unspaced:
            words |= {unspaced[start : start + 2] for start in range(max(1, len(unspaced) - 1))} - _FILLER_WORDS
        elif word not in _FILLER_WORDS and not is_stop_word(word):
            words.add(_ENDING.sub("", word))
    return words


def find_names(sentence: str) -> set[str]:
    """Return the telling words that look like names or numbers: with a digit, or a capital after the first word."""
    names = [
        word
        for place, word in enumerate(sentence.split())
        if any(map(str.isdigit, word)) or (place > 0 and word != word.lower())
    ]
    return find_telling_words("\n".join(names))


def split_sentences(text: str) -> list[str]:
    """Return the sentences and lines of a text."""
    return _SENTENCE_END.split(text)
