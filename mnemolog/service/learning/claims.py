"""Decide how much of a model's claim about a sentence counts: the line that it names, and the sentence's kind.

The model is asked further questions only if its claim differs from what the checks by words have found.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass

from mnemolog.domain.speech import extract_speech
from mnemolog.extraction.controls import Controls
from mnemolog.extraction.model import Meter, ModelReader
from mnemolog.extraction.reading import ExtractedSentence
from mnemolog.extraction.wishes import ask_about_request, extract_typed
from mnemolog.service.learning.links import Link
from mnemolog.service.learning.piece import MessagePiece, is_imported
from mnemolog.service.learning.stored_memories import StoredMemories

_log = logging.getLogger(__name__)
WISH_LIMIT = 50
"""The most pinned wishes of an owner. A context reads 100 pins, and must still find those of the program."""


@dataclass(frozen=True, slots=True)
class ClaimChecker:
    """Checks the claims about one piece. Without `pins`, a wish is an ordinary sentence."""

    reader: ModelReader
    controls: Controls
    meter: Meter
    pins: bool

    async def check(self, sentence: ExtractedSentence, piece: MessagePiece) -> ExtractedSentence:
        """Return a sentence with its confirmed kind, and a trusted model's line. Raises ModelUnavailable."""
        claim = sentence.claim
        if claim is None:
            return sentence

        row = piece.get_row(claim.number)
        # A wish or a retraction counts only if the model confirms it from the words that the user has typed.
        may_be_wish = claim.kind == "wish" and self.pins and not is_imported(row)
        if may_be_wish or claim.kind == "retraction":
            typed = extract_typed(extract_speech(row), sentence.text)
            may_confirm = typed and await self.controls.may_pin(self.meter)
            if may_confirm and await ask_about_request(self.reader, typed, sentence.text, self.meter):
                return ExtractedSentence(sentence.text, [claim.number], kind=claim.kind)
            return sentence  # It may be pasted, so the checks by words decide.

        # The checks by words have dropped the sentence, or cite other lines. A trusted model overrules them.
        is_disputed = sentence.dropped or claim.number not in sentence.cites
        if is_disputed and await self.controls.is_trusted(self.meter):
            return ExtractedSentence(sentence.text, sorted({*sentence.cites, claim.number}))
        return sentence


async def limit_wishes(
    stored: StoredMemories, sentences: Sequence[ExtractedSentence], links: Sequence[Link]
) -> list[ExtractedSentence]:
    """Turn the wishes beyond `WISH_LIMIT` into facts. One that replaces a pinned wish takes its place."""
    if all(sentence.kind != "wish" for sentence in sentences):
        return list(sentences)

    pinned_ids = {row["id"] for row in await stored.list_wishes()}
    room = WISH_LIMIT - len(pinned_ids)
    limited = list(sentences)
    for position, (sentence, link) in enumerate(zip(sentences, links, strict=True)):
        if sentence.kind != "wish" or ("replaces" in link and link["replaces"].id in pinned_ids):
            continue
        room -= 1
        if room < 0:
            _log.warning(
                "cannot pin a learned instruction, because the user already has %d pinned. Unpin or retire some",
                WISH_LIMIT,
            )
            limited[position] = sentence._replace(kind="fact")
    return limited
