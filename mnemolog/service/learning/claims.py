"""Decide whether to accept a model's claims about a sentence's source line and kind.

For each sentence that it extracts from a conversation, the model *claims* a source line and one of these kinds:

    fact         "The user runs."
    wish         "The user does not want to be called sir."   It is pinned, so it appears in every prompt.
    retraction   "The user asks to forget their salary."

The word-based checks (`extraction.citing`, `extraction.guards`) have already compared the sentence with the transcript,
and set its `cites` and `dropped`. A claim only overrides them if the model passes the test questions in `Controls`.
Those cost tokens, so they are only asked if the claim would change the result.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass

from mnemolog.domain.chat.speech import extract_speech
from mnemolog.extraction.controls import Controls
from mnemolog.extraction.model import Meter, ModelReader
from mnemolog.extraction.reading import ExtractedSentence
from mnemolog.extraction.wishes import ask_about_request, extract_typed
from mnemolog.service.learning.links import Link
from mnemolog.service.learning.piece import MessagePiece, is_imported
from mnemolog.service.learning.stored_memories import StoredMemories

_log = logging.getLogger(__name__)
WISH_LIMIT = 50
"""The maximum number of pinned standing instructions per owner.

A context reads only 100 pins, so we must leave room for the program's own.
"""


@dataclass(frozen=True, slots=True)
class ClaimChecker:
    """Checks the model's claims about one piece.

    If `pins` is false, standing instructions count as ordinary sentences.
    """

    reader: ModelReader
    controls: Controls
    meter: Meter
    pins: bool

    async def check(self, sentence: ExtractedSentence, piece: MessagePiece) -> ExtractedSentence:
        """Return a sentence with its confirmed kind, and its line if the model is trusted. Raises ModelUnavailable."""
        claim = sentence.claim
        if claim is None:
            return sentence

        row = piece.get_row(claim.number)
        may_be_wish = claim.kind == "wish" and self.pins
        if may_be_wish and is_imported(row):
            _log.warning(
                "message %s seems to give a lasting instruction, but learning pins none from an imported message."
                " If the instruction should apply, pin its memory",
                row["id"],
            )
        elif may_be_wish or claim.kind == "retraction":
            if await self._is_confirmed(sentence.text, extract_speech(row)):
                return ExtractedSentence(sentence.text, [claim.number], kind=claim.kind)
            return sentence  # The text may have been pasted rather than typed, so ignore the model's claim.

        # The word-based checks dropped the sentence or cited other lines, but a trusted model can override them.
        is_disputed = sentence.dropped or claim.number not in sentence.cites
        if is_disputed and await self.controls.is_trusted(self.meter):
            return ExtractedSentence(sentence.text, sorted({*sentence.cites, claim.number}))
        return sentence

    async def _is_confirmed(self, sentence: str, speech: str) -> bool:
        """Return whether the model confirms a standing instruction or retraction, given only what the user typed."""
        typed = extract_typed(speech, sentence)
        if not typed or not await self.controls.may_pin(self.meter):
            return False
        return bool(await ask_about_request(self.reader, typed, sentence, self.meter))


async def limit_wishes(
    stored: StoredMemories, sentences: Sequence[ExtractedSentence], links: Sequence[Link]
) -> list[ExtractedSentence]:
    """Downgrade standing instructions beyond `WISH_LIMIT` to facts.

    Replacing a pinned one does not add to the count.
    """
    if all(sentence.kind != "wish" for sentence in sentences):
        return list(sentences)

    pinned = await stored.list_wishes()
    pinned_ids = {row["id"] for row in pinned}
    # Count distinct texts, so that copies of one instruction count only once towards the limit.
    pinned_texts = {row["content"] for row in pinned}
    room = WISH_LIMIT - len(pinned_texts)
    limited = list(sentences)
    for position, (sentence, link) in enumerate(zip(sentences, links, strict=True)):
        is_pinned = sentence.text in pinned_texts or ("replaces" in link and link["replaces"].id in pinned_ids)
        if sentence.kind != "wish" or is_pinned:
            continue
        room -= 1
        if room < 0:
            _log.warning(
                "cannot pin a learned instruction, because the user already has %d pinned. Unpin or retire some",
                WISH_LIMIT,
            )
            limited[position] = sentence._replace(kind="fact")
    return limited
