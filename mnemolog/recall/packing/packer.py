"""Add units to a block while they fit, removing duplicates and cutting long texts to their best passage.

The *block* is the text of a context. A *unit* is one line, or a question with its short replies, and only its first
line can be cut. `given` is the list of context ids stored with an answer, limited to `GIVEN_LIMIT` items.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from datetime import tzinfo

from mnemolog.domain.aggregates.message import GIVEN_LIMIT
from mnemolog.domain.sharing import SHARED_LABEL
from mnemolog.projections.words.splitting import has_question
from mnemolog.recall.language.passages import add_last_question, find_passage
from mnemolog.recall.memories.handbook import has_steps, remove_heading_words
from mnemolog.recall.packing.lines import GAP_TOKENS, HEADING_TOKENS, ContextLine, Unit, identify_text
from mnemolog.recall.packing.outlines import make_outline
from mnemolog.recall.packing.token_count import estimate_recurring, estimate_tokens

_INCOMPLETE = " (incomplete: the rest did not fit)"
_UNCUT_BYTES, LEAST_PASSAGE_BYTES = 200, 60
"""The size up to which a text is never cut, and the smallest passage that is worth including."""
DATE_TOKENS = 11
"""The minimum token overhead of a line."""
TOKEN_BYTES = 4
"""The size of a typical token in bytes, for rough estimates."""
_MOST_TOKEN_CHARACTERS = 5
"""Counting tokens is slow, so we assume that a text won't fit if it exceeds this many characters per token."""


class Packer:
    """Packs units greedily, and keeps them in the order they were chosen."""

    def __init__(
        self,
        zone: tzinfo | None,
        longest: int,
        lead_ins: Mapping[str, str],
        *,
        least_cut: int,
        most_items: int,
        known_texts: Mapping[str, str | None],
    ) -> None:
        """Limit lines to `longest` tokens, and never cut a text to fewer than `least_cut` tokens.

        `lead_ins` comes from `place_copies`, and maps each repeated exchange to the line it should follow. `most_items`
        limits the ids in `given`. `known_texts` contains the passages that the model already has, by id.
        """
        self._zone = zone
        self._longest = longest
        self._lead_ins = lead_ins
        self._least_cut = least_cut
        self._most_items = most_items
        self._known_texts = known_texts

        self.units: list[Unit] = []
        self.tokens = 0
        self._measured: dict[tuple[str, str, int], int] = {}
        self.taken: set[str] = set()
        """The ids of the packed lines."""
        self._given: set[str] = set()
        """The ids of the packed lines and their corrections."""
        self._texts: set[Hashable] = set()
        """The deduplication keys of the packed units, both before and after cutting."""
        self._numbers: dict[Hashable, set[int]] = {}
        """The packed message numbers in each chat, used to decide whether a separator is needed."""

    def fill(self, units: Sequence[Unit], end: int, most_given: int = GIVEN_LIMIT, *, uncut: bool = False) -> None:
        """Add units until the block reaches `end` tokens or `most_given` ids."""
        for unit in units:
            if end - self.tokens < DATE_TOKENS:
                return
            room = end - self.tokens - self._measure_separator(unit)
            least_tokens = DATE_TOKENS + min(self._least_cut, len(unit[0].text) / _MOST_TOKEN_CHARACTERS)
            if room < least_tokens or any(line.id in self.taken for line in unit):
                continue
            if len(self._given | _list_given(unit)) <= min(most_given, self._most_items):
                self._add_if_new(unit, room, uncut=uncut)

    def _add_if_new(self, unit: Unit, room: int, *, uncut: bool) -> None:
        # Repeated exchanges are kept if they follow their lead-in (see `units`), so give them a separate key.
        first = unit[0]
        copy_id = first.id if self._lead_ins.get(first.id) in self.taken else None
        text_key = (copy_id, identify_text(unit))
        if text_key in self._texts:
            return

        fitted = self._fit(unit, room, uncut=uncut)
        if fitted is None or self._is_known(fitted[0]):
            return
        passage_key = text_key if fitted is unit else (copy_id, identify_text(fitted))
        if passage_key in self._texts:
            return

        self.units.append(fitted)
        self.tokens += self.measure(fitted) + self._measure_separator(unit)
        self.taken.update(line.id for line in unit)
        self._given |= _list_given(unit)
        self._texts |= {text_key, passage_key}
        self._numbers.setdefault(first.chat, set()).update(line.number for line in unit)

    def has_room(self, unit: Unit, most_tokens: int) -> bool:
        """Return whether a unit fits without being shortened."""
        return self.tokens + self._measure_separator(unit) + self.measure(unit) <= most_tokens

    def has_all(self, ids: Sequence[str]) -> bool:
        """Return whether all of these lines are in the block."""
        return self._given.issuperset(ids)

    def measure(self, unit: Unit) -> int:
        """Count the tokens in a unit's lines."""
        if (key := (unit[0].id, unit[0].text, len(unit))) not in self._measured:
            self._measured[key] = sum(estimate_recurring(line.render(self._zone)) for line in unit)
        return self._measured[key]

    def estimate(self, unit: Unit) -> int:
        """Cheaply estimate how many tokens a unit would add."""
        if unit[0].id in self.taken:
            return 0
        tokens = sum(DATE_TOKENS + len(line.text.encode()) // TOKEN_BYTES for line in unit)
        return tokens if unit[0].whole else min(tokens, self._longest)

    def _is_known(self, line: ContextLine) -> bool:
        known_text = self._known_texts.get(line.id)
        return known_text is not None and all(part.strip() in known_text for part in line.text.split("…"))

    def _measure_separator(self, unit: Unit) -> int:
        if unit[0].chat is None:
            return 0
        if (numbers := self._numbers.get(unit[0].chat)) is None:
            return HEADING_TOKENS
        return GAP_TOKENS if numbers.isdisjoint((unit[0].number - 1, unit[-1].number + 1)) else 0

    def _fit(self, unit: Unit, room: int, *, uncut: bool) -> Unit | None:
        """Shorten a unit to fit in `room` tokens, or return None if that isn't possible.

        Short texts are never cut, because that could change their meaning. With `uncut`, nothing is cut.
        """
        line = unit[0]
        if uncut or len(line.text.encode()) <= _UNCUT_BYTES:
            return unit if self._fits(unit, room) else None

        correction_tokens = sum(estimate_tokens(text) for part in unit for _, text in part.corrections)
        share = room if line.whole else min(room, self._longest + correction_tokens)
        if self._fits(unit, share):
            return unit
        return self._cut(unit, share) if room >= self._least_cut else None

    def _fits(self, unit: Unit, room: int) -> bool:
        return len(unit[0].text) <= room * _MOST_TOKEN_CHARACTERS and self.measure(unit) <= room

    def _cut(self, unit: Unit, room: int) -> Unit | None:
        """Shorten a unit's first text until the unit has at most `room` tokens. Return None if too little is left."""
        line, *replies = unit
        frame = line.headings + _INCOMPLETE if line.speaker == SHARED_LABEL else line.headings
        overhead_tokens = self.measure((line._replace(text=frame), *replies))
        text_tokens = room - overhead_tokens

        # Passages are cut by bytes but limited by tokens, so estimate the ratio and repeat until the result fits.
        sample = line.text[: room * TOKEN_BYTES]
        most_bytes = _convert_to_bytes(text_tokens, len(sample.encode()), estimate_tokens(sample) or 1)
        passage = line.text.removeprefix(line.headings)
        while most_bytes >= LEAST_PASSAGE_BYTES:
            if line.whole:
                passage = make_outline(line.text, line.query, most_bytes)
            elif line.speaker == SHARED_LABEL and has_steps(line.text):
                query = remove_heading_words(line.query, line.headings)
                passage = find_passage(passage, query, most_bytes, prefers_beginning=True)
            else:
                passage = find_passage(passage, line.query, most_bytes)

            cut = (line._replace(text=_complete_passage(passage, line, has_replies=bool(replies))), *replies)
            if (size := self.measure(cut)) <= room:
                return cut
            used_bytes = min(len(passage.encode()), most_bytes)
            most_bytes = _convert_to_bytes(text_tokens, used_bytes, size - overhead_tokens)
        return None


def _list_given(unit: Unit) -> set[str]:
    return {line.id for line in unit} | {identifier for line in unit for identifier, _ in line.corrections}


def _convert_to_bytes(tokens: int, sample_bytes: int, sample_tokens: int) -> int:
    """Convert tokens to bytes using a sample's ratio, with a 10% margin so that one cut is usually enough."""
    return tokens * sample_bytes // sample_tokens * 9 // 10


def _complete_passage(passage: str, line: ContextLine, *, has_replies: bool) -> str:
    """Make a passage understandable on its own by restoring its headings or its final question."""
    if line.speaker == SHARED_LABEL:
        return line.headings + passage + _INCOMPLETE
    if line.whole:
        question = add_last_question("", line.text) if has_replies else ""
        return passage if question.strip("… ") in passage else f"{passage}\n{question}"
    # Keep the last question, so that it is clear what the next line is answering.
    return add_last_question(passage, line.text) if has_replies or has_question(passage) else passage
