"""Find the passage of a long text that best matches a query's keywords."""

from __future__ import annotations

import re

from mnemolog.projections.words.scoring import TermIndex
from mnemolog.projections.words.splitting import QUESTION_MARK
from mnemolog.projections.words.terms import MAX_TEXT_CHARACTERS

_SENTENCE_END = re.compile("(?<=[.!?] )|(?<=[\n\u3002\uff01\uff1f])")
"""Matches the position after ". ", "! ", "? ", a line break or Chinese punctuation, without consuming text."""
_SENTENCE_END_AFTER_WORD = re.compile(rf"(?<!\d\. )(?:{_SENTENCE_END.pattern})")
"""Like `_SENTENCE_END`, but does not match after a digit and a dot, as in "12. "."""
_CUT = "…"
_MAX_QUERY_CHARACTERS = 2_000
_QUESTION_BYTES = 150
"""`add_last_question` keeps only the end of longer questions."""


def split_sentences_keeping_dates(text: str) -> list[str]:
    """Split a text into sentences and lines, ignoring the dots in dates such as "12. März" or "2026. 5. 4."."""
    return [sentence for sentence in _SENTENCE_END_AFTER_WORD.split(text) if sentence.strip()]


def find_passage(text: str, query: str, most_bytes: int, *, prefers_beginning: bool = False) -> str:
    """Extract the passage around the sentence that best matches the query. If none matches, use the beginning.

    Cuts are marked with an ellipsis. With `prefers_beginning`, the passage starts at the beginning if it can still
    include the best sentence.
    """
    room = most_bytes - 2 * len(_CUT.encode())
    pieces = [piece for sentence in _SENTENCE_END.split(text[:MAX_TEXT_CHARACTERS]) for piece in _split(sentence, room)]

    # The passage is `pieces[start:end]`. Start from the best piece, or the first if all score 0.
    index = TermIndex()
    index.add(pieces)
    start = int(index.scores(keep_ends(query, _MAX_QUERY_CHARACTERS)).argmax())
    end = start + 1

    sizes = [len(piece.encode()) for piece in pieces]
    if prefers_beginning and sum(sizes[:end]) <= room:
        start = 0
    room -= sum(sizes[start:end])

    # Extend the passage by one piece on alternating sides, until nothing more fits.
    while True:
        previous_room = room
        if end < len(pieces) and sizes[end] <= room:
            room -= sizes[end]
            end += 1
        if start and sizes[start - 1] <= room:
            room -= sizes[start - 1]
            start -= 1
        if room == previous_room:
            break

    is_end_cut = end < len(pieces) or len(text) > MAX_TEXT_CHARACTERS
    opening = _CUT if start > 0 else ""
    closing = _CUT if is_end_cut else ""
    return opening + "".join(pieces[start:end]).strip() + closing


def add_last_question(passage: str, text: str) -> str:
    """Add the text's last question to a passage, because that is the question a reply answers.

    `passage` is a result of `find_passage` for `text`, or "" to get only the question. For the text "Hi. It is booked.
    Pay there. Any allergy?", the passage "…It is booked.…" becomes "…It is booked.… Any allergy?".
    """
    # The question runs from the last sentence break to the last question mark, and is empty if there is none.
    question_end = max((mark.end() for mark in QUESTION_MARK.finditer(text)), default=0)
    ending = text[:question_end].encode()[-_QUESTION_BYTES:].decode(errors="ignore")
    sentence_starts = [match.end() for match in _SENTENCE_END.finditer(ending.rstrip("?\uff1f! \n"))]
    question_start = question_end - len(ending) + max(sentence_starts, default=0)

    # Convert the passage and the question to (start, end) offsets. They may be in either order, and may overlap.
    bare_passage = passage.strip(_CUT)
    passage_start = text.find(bare_passage)
    earlier, later = sorted([(passage_start, passage_start + len(bare_passage)), (question_start, question_end)])
    end = max(earlier[1], later[1])

    # Replace any words between the two parts with an ellipsis.
    if text[earlier[1] : later[0]].strip():
        kept = f"{text[earlier[0] : earlier[1]]}{_CUT} {text[later[0] : end]}"
    else:
        kept = text[earlier[0] : end]
    return _CUT * (earlier[0] > 0) + kept + _CUT * bool(text[end:].strip())


def _split(sentence: str, most_bytes: int) -> list[str]:
    if len(sentence.encode()) <= most_bytes:
        return [sentence] if sentence else []

    # A character has up to four bytes in UTF-8, and one character is reserved for the space that ends a piece.
    characters = most_bytes // 4 - 1
    # Match the longest run that ends at a word boundary, if there is one.
    return re.findall(rf"(?s).{{1,{characters}}}(?:\s|$)|.{{1,{characters}}}", sentence)


def keep_ends(text: str, max_characters: int) -> str:
    """Keep only the beginning and end of a long text, because users ask their question before or after pasted text."""
    return (
        text if len(text) <= max_characters else f"{text[: max_characters // 2 - 1]} {text[-(max_characters // 2) :]}"
    )
