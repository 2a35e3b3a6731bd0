"""Detect sentences that cite the person, but say something that the person did not say.

One shared word is enough for a citation. Small models add three things to such a word: the other speaker's facts, a
statement made of a question, and a time. These checks need no model. They compare words, so they miss a paraphrase.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from mnemolog.extraction.dating import invents_time
from mnemolog.extraction.pieces import TranscriptLine
from mnemolog.extraction.similarity import find_stems
from mnemolog.projections.words.telling import split_sentences

_ABOUT_ASSISTANT = re.compile(r"the assistant\b", re.IGNORECASE)
_NAME_OR_NUMBER = re.compile(r"(?<=\s)[A-Z0-9]\w*")
_ASKS = "what|which|who|where|why|how|is|are|does|should"
_MAY_ASK = "when|any|were|do|did|can|could|shall|would|may|might|must|have"
_ENGLISH_QUESTION = re.compile(rf"(?:^|, |\b(?:and|but|so) )(?:{_ASKS}|{_MAY_ASK})\b", re.IGNORECASE)
_UNMARKED_QUESTION = re.compile(rf"(?:{_ASKS}|(?!when)(?:{_MAY_ASK}) (?:I|we|you))\b.*\w$", re.IGNORECASE)
_INVERTED_SELF = re.compile(rf"\b(?!when)(?:should|will|am|{_MAY_ASK}) (?:I|we)\b", re.IGNORECASE)
_SELF = re.compile(r"\b(?:I|we|my|our|mine|as an?)\b", re.IGNORECASE)
_OTHER = re.compile(r"\b(?:you|your|congrats|congratulations)\b", re.IGNORECASE)
_ASSENT = re.compile(
    r"\W*(?:(?:yes|yeah|yep|ok|okay|sure|correct|exactly|agreed|fine|perfect|deal|let.s|go ahead|do it|sounds good"
    r"|me too|same|so (?:do|am) I|ja|genau|oui|d.accord|s[ií]|vale)\b|[好是对行])",
    re.IGNORECASE,
)
_MAX_ASSENT_CHARACTERS = 60
_NEARBY_LINES = 2


class _Statement(NamedTuple):
    """A sentence of a line, and the position of that line in the piece."""

    position: int
    text: str
    stems: set[str]
    is_question: bool


class Guard:
    """Checks the sentences that a model has extracted from one piece."""

    def __init__(self, lines: Sequence[TranscriptLine]) -> None:
        self._lines = lines
        self._speakers = find_stems(" ".join(line.name or "" for line in lines))
        statements = [
            _Statement(position, text, find_stems(text), _is_question(text))
            for position, line in enumerate(lines)
            for text in filter(None, map(str.strip, split_sentences(line.text)))
        ]
        self._own = [statement for statement in statements if lines[statement.position].by == "user"]
        self._foreign = [statement for statement in statements if lines[statement.position].by != "user"]
        # In "How long have you done yoga?", the person only repeats a word of the other speaker.
        self._said = _unite([one for one in self._own if _SELF.search(one.text) or not _OTHER.search(one.text)])

    def rejects(self, sentence: str, cited: Sequence[TranscriptLine], named_number: int | None) -> bool:
        """Tell whether to drop a sentence despite its `cited` lines. `named_number` is the line the model named."""
        stems = find_stems(sentence) - self._speakers
        positions = {position for position, line in enumerate(self._lines) if line in cited}
        return (
            bool(_ABOUT_ASSISTANT.match(sentence))
            or self._is_foreign(sentence, stems, positions, named_number)
            or self._is_only_asked(stems, positions)
            or self._invents_time(sentence, positions)
        )

    def _is_foreign(self, sentence: str, stems: set[str], positions: set[int], named_number: int | None) -> bool:
        """Tell whether the sentence is taken from a line of the assistant that the person has not agreed to."""
        unsaid = stems - self._said
        names = find_stems(" ".join(_NAME_OR_NUMBER.findall(sentence)))
        own_count = max(len(stems & self._said & _unite(self._own, position)) for position in positions)
        for position in {statement.position for statement in self._foreign if statement.stems & unsaid}:
            if self._is_agreed(position, named_number):
                continue
            # An answer such as "Penicillin." needs the words of its question.
            is_answered = position + 1 in positions
            statements = [one for one in self._foreign if not (is_answered and one.is_question)]
            taken = stems & _unite(statements, position)
            if not (borrowed := taken & unsaid):
                continue
            is_named = self._lines[position].number == named_number
            echoed = _unite([one for one in self._own if one.position in positions and one.position < position])
            if is_named or borrowed & names or len(borrowed) > 1 or len(taken - echoed) > own_count:
                return True
        return False

    def _is_agreed(self, position: int, named_number: int | None) -> bool:
        """Tell whether the model names the reply to a line, and that reply is a short "yes"."""
        return any(
            (reply.by, reply.number) == ("user", named_number)
            and len(reply.text) <= _MAX_ASSENT_CHARACTERS
            and _ASSENT.match(reply.text)
            for reply in self._lines[position + 1 : position + 2]
        )

    def _is_only_asked(self, stems: set[str], positions: set[int]) -> bool:
        """Tell whether the sentence is based on questions of the person that do not state it.

        "Is my daughter Mia too young for this?" states something, and "Is green tea all right?" does not.
        """
        cited = [statement for statement in self._own if statement.position in positions]
        questions = [statement for statement in cited if statement.is_question]
        stated = stems & _unite([statement for statement in self._own if not statement.is_question])
        asked = stems & _unite(questions) - stated
        if len(asked) <= len(stated) and len(questions) < len(cited):
            return False
        disclosing = [question for question in questions if _may_disclose(question.text)]
        disclosed = stated | stems & _unite(disclosing)
        return not disclosing or 2 * len(disclosed) < len(stems)

    def _invents_time(self, sentence: str, positions: set[int]) -> bool:
        nearby = self._lines[max(0, min(positions) - _NEARBY_LINES) : max(positions) + _NEARBY_LINES + 1]
        said = "\n".join(line.text for line in self._lines)
        return invents_time(sentence, said, is_dated=any(line.date for line in nearby))


def _unite(statements: Sequence[_Statement], position: int | None = None) -> set[str]:
    """Return the stems of all statements, or of those in the line at a position."""
    return {stem for statement in statements if position in {None, statement.position} for stem in statement.stems}


def _is_question(text: str) -> bool:
    return "?" in text[-2:] or text.endswith("\uff1f") or bool(_UNMARKED_QUESTION.match(text))


def _may_disclose(question: str) -> bool:
    """Tell whether a question may state something about its speaker. Only English questions are ruled out."""
    return not _ENGLISH_QUESTION.search(question) or bool(_SELF.search(_INVERTED_SELF.sub("", question)))
