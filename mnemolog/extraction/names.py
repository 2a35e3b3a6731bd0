"""Distinguish names that a model has invented from different forms of a name that was mentioned.

"Italian" may come from "Italy", "Polish" from "Poland", and "New York" from "NYC". But "Lazio" does not come from
"Juventus", nor "German" from "Poland". The texts are English, where a capital letter signals a name.
"""

from __future__ import annotations

import re

from mnemolog.extraction.similarity import find_stems
from mnemolog.projections.words.splitting import normalize_text

_SHARED_LETTERS = 4
"""Two words are forms of the same name if they share this many leading letters."""
_NAME = re.compile(r"(?<!\S)[A-Z]\w*(?:(?: of| and)? [A-Z]\w*){0,5}")
"""Capitalised words in a row: "Acme", or "United States of America"."""
_ABBREVIATION = re.compile(r"\b[A-Z]{2,6}\b")
_IRREGULAR_FORMS = (
    "America|American|United States|US|USA", "Botswana|Motswana|Batswana", "Britain|British|United Kingdom|UK",
    "Denmark|Danish|Dane", "Eswatini|Swazi", "Finland|Finnish|Finn", "Flanders|Flemish", "France|French",
    "Iran|Iranian|Persian", "Ireland|Irish", "Isle of Man|Manx", "Laos|Laotian|Lao", "Lesotho|Mosotho|Basotho",
    "Madagascar|Malagasy", "Monaco|Monegasque", "Myanmar|Burma|Burmese", "Netherlands|Holland|Dutch",
    "New Zealand|Kiwi", "Philippines|Filipino|Filipina", "Poland|Polish|Pole", "San Marino|Sammarinese",
    "Spain|Spanish|Spaniard", "Switzerland|Swiss", "UAE|Emirates|Emirati", "Wales|Welsh",
)  # fmt: skip
"""Countries whose adjectives or alternative names start with different letters."""


def has_new_name(sentence: str, said: str, speaker_stems: set[str]) -> bool:
    """Return whether a sentence contains a name that nobody mentioned in any form. The first word is ignored."""
    undotted = said.replace(".", "")  # "U.S."
    abbreviations = set(_ABBREVIATION.findall(undotted))
    said_initials = " ".join(map(_abbreviate, _NAME.findall(said)))
    known = normalize_text(" ".join([said, *_list_other_forms(undotted)]))

    for name in _NAME.findall(sentence.partition(" ")[2]):
        initials = _abbreviate(name)
        is_spelled_out = len(initials) > 1 and any(short.startswith(initials) for short in abbreviations)
        if is_spelled_out or name in said_initials:
            continue

        beginnings = {stem[:_SHARED_LETTERS] for stem in find_stems(name) - speaker_stems if stem.isalpha()}
        if not all(re.search(rf"\b{beginning}", known) for beginning in beginnings):
            return True
    return False


def _abbreviate(name: str) -> str:
    return "".join(filter(str.isupper, name))


def _list_other_forms(said: str) -> list[str]:
    """Return all forms of the countries in a text. Matching ignores case, except for abbreviations such as "US"."""
    words = f" {' '.join(re.findall('[A-Za-z]+', said))} "
    lowercase_words = words.lower()

    def is_said(form: str) -> bool:
        return f" {form} " in words if form.isupper() else f" {form.lower()} " in lowercase_words

    return [forms for forms in _IRREGULAR_FORMS if any(map(is_said, forms.split("|")))]
