"""Score an owner's texts by the words of a query (BM25).

1. Scores depend on these texts only: the rarity of a term is counted among them, never among other owners' texts
   (guarantee 8).
2. The texts are kept in parts: first those of stored blocks, then those added since, each much smaller than the one
   before it. So adding a few texts takes the same time however many there are.
3. Scores do not depend on how the texts are divided: all numbers are rounded so that sums are exact in any order.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.words.stop_words import is_stop_word, strip_chinese_stop_words
from mnemolog.projections.words.terms import TEXT_BITS, Codes, list_han_characters, terms

Scores = NDArray[np.float64]

_STEP_CHARACTERS = 250_000
"""Characters that are split into terms at once, which takes a hundred times as many bytes."""
_SMALLER = 8
"""How many times as large as the next part a part is at least."""
_OF_WEIGHTS, _OF_RARITY = 2.0**12, 2.0**28
"""The numbers are multiples of one part in so many."""
_MOST_OFTEN = 65_535
"""Up to here, the occurrences of a term in a text are counted."""
_NOWHERE = np.zeros(0, np.int64)
_PLACE = (np.uint64(1) << TEXT_BITS) - np.uint64(1)


class _Terms(NamedTuple):
    """The sorted distinct terms of `many` consecutive texts, and how often each occurs."""

    codes: Codes
    often: NDArray[Any]
    many: int

    @classmethod
    def of(cls, texts: Sequence[str]) -> _Terms:
        """Return the terms of these texts."""
        if len(texts) > 1 and sum(map(len, texts)) > _STEP_CHARACTERS:
            return cls.of(texts[: len(texts) // 2]).concatenate(cls.of(texts[len(texts) // 2 :]))
        codes, often = np.unique(terms(texts), return_counts=True)
        return cls(codes, np.minimum(often, _MOST_OFTEN).astype(np.uint16), len(texts))

    def concatenate(self, other: _Terms) -> _Terms:
        """Return the terms of these texts and of further ones."""
        codes = np.concatenate([self.codes, other.codes + np.uint64(self.many)])
        order = np.argsort(codes, kind="stable")
        return _Terms(codes[order], np.concatenate([self.often, other.often])[order], self.many + other.many)


class _Part:
    """For each term, which of some consecutive texts have it, and how often. Its arrays never change."""

    def __init__(self, postings: Mapping[str, Any]) -> None:
        """`postings` are the result of `_list_postings`."""
        self._terms = postings["terms"]
        self._ends = postings["ends"]
        self._places = postings["places"]
        self._often = postings["often"]
        self.lengths: NDArray[Any] = postings["term_counts"]
        self.many = len(self.lengths)
        self.size = sum(array.nbytes for array in (self._terms, self._ends, self._places, self._often, self.lengths))
        self.kept: NDArray[np.bool_] | None = None

    @property
    def terms(self) -> _Terms:
        """What it was made from, without the texts that were dropped."""
        left = slice(None) if self.kept is None else self.kept[self._places]
        codes = np.repeat(self._terms << TEXT_BITS, np.diff(self._ends))[left]
        return _Terms(codes + self._places[left].astype(np.uint64), self._often[left], self.many)

    def keep(self, kept: NDArray[np.bool_]) -> _Part:
        """Return a part that shares its arrays with this one, but has only some of the texts."""
        if kept.all():
            return self
        part = copy(self)
        part.kept = kept if self.kept is None else kept & self.kept
        return part

    def count_texts(self, asked: Codes) -> NDArray[np.int64]:
        """Return how many texts have each term."""
        return self._locate(asked)[1] if self.kept is None else self.find_postings(asked)[0]

    def find_postings(self, asked: Codes) -> tuple[NDArray[np.int64], NDArray[Any], NDArray[Any]]:
        """Return how many texts have each term; and, term after term, their places and how often they have it."""
        begins, having = self._locate(asked)
        ends = having.cumsum()
        picked = (begins + having - ends).repeat(having)
        picked += np.arange(len(picked))
        places = self._places.take(picked)
        often = self._often.take(picked)
        if self.kept is None:
            return having, places, often
        left = self.kept[places]
        return np.bincount(np.arange(len(asked)).repeat(having)[left], minlength=len(asked)), places[left], often[left]

    def _locate(self, asked: Codes) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        """Return where the postings of each term begin, and how many they are."""
        begins = self._ends.take(self._terms.searchsorted(asked)).astype(np.int64)
        return begins, self._ends.take(self._terms.searchsorted(asked, "right")) - begins


def make_postings(texts: Sequence[str]) -> dict[str, NDArray[Any]]:
    """Return the terms of texts as arrays for a block, at about three bytes for each term of each text."""
    return _list_postings(_Terms.of(texts))


def _list_postings(found: _Terms) -> dict[str, NDArray[Any]]:
    codes, often, many = found
    terms_of = codes >> TEXT_BITS
    begins = np.flatnonzero(np.concatenate([[True], terms_of[1:] != terms_of[:-1]])) if len(codes) else _NOWHERE
    places = (codes & _PLACE).astype(np.intp)
    return {
        "terms": terms_of[begins],
        "ends": np.append(begins, len(codes)).astype(np.uint32),
        "places": places.astype(np.min_scalar_type(many)),
        "often": often.astype(np.min_scalar_type(int(often.max(initial=0)))),
        "term_counts": np.bincount(places, often, many).astype(np.uint32),
    }


class TermIndex:
    """The terms of an owner's texts, in their order. The texts themselves are not kept."""

    def __init__(self, blocks: Sequence[Mapping[str, Any]] = ()) -> None:
        """Start with the texts of some results of `make_postings`."""
        self._parts = [_Part(block) for block in blocks]
        self._stored_parts = len(self._parts)
        self._many = sum(part.many for part in self._parts)
        self._length = sum(int(part.lengths.sum()) for part in self._parts)

    @property
    def size(self) -> int:
        """The number of bytes in memory."""
        return sum(part.size for part in self._parts)

    def add(self, texts: Sequence[str]) -> None:
        """Add further texts. Another thread may do it."""
        last = _Terms.of(texts)
        many = self._many + len(texts)
        length = self._length + int(last.often.sum(dtype=np.int64))
        parts = self._parts.copy()
        while len(parts) > self._stored_parts and last.many * _SMALLER > parts[-1].many:
            last = parts.pop().terms.concatenate(last)
        self._parts, self._many, self._length = [*parts, _Part(_list_postings(last))], many, length

    def keep(self, kept: NDArray[np.bool_]) -> TermIndex:
        """Return a cheap copy with only some of the texts, at their places."""
        index = TermIndex()
        start = 0
        for part in self._parts:
            own = kept[start : start + part.many]
            index._parts.append(part.keep(own))
            index._length += int(part.lengths[own].sum())
            start += part.many
        index._many = int(kept.sum())
        index._stored_parts = len(self._parts)
        return index

    def drop(self, place: int) -> None:
        """Leave a text out from now on. The others keep their places."""
        for number, part in enumerate(self._parts):
            if place < part.many:
                self._parts[number] = part.keep(np.arange(part.many) != place)
                self._length -= int(part.lengths[place])
                self._many -= 1
                return
            place -= part.many

    def scores(self, query: str) -> Scores:
        """Return a score in 0..1 for each text: how much of the query it contains, with rare terms counting more."""
        subject = " ".join(word for word in query.split() if not is_stop_word(word))
        subject = strip_chinese_stop_words(subject)
        codes = np.sort(terms([subject, " ".join(list_han_characters(subject)), query], asked=True))
        asked, first = np.unique(codes >> TEXT_BITS, return_index=True)
        postings = [part.find_postings(asked) for part in self._parts]
        having = sum((many for many, _, _ in postings), np.zeros(len(asked), np.int64))
        factors = np.take([1, WEIGHTS.han_character, WEIGHTS.stop_word], (codes[first] & _PLACE).astype(np.intp))
        rarity = self._compute_idf(having) ** WEIGHTS.rarity_power * factors
        rarity = np.rint(rarity / (rarity.sum() or 1.0) * _OF_RARITY) / _OF_RARITY / _OF_WEIGHTS
        usual = _round_mean_length(self._length, self._many)
        scores: list[NDArray[Any]] = [np.zeros(0)]
        for part, (many, narrow_places, often) in zip(self._parts, postings, strict=True):
            places = narrow_places.astype(np.intp)
            penalties = WEIGHTS.bm25_k1 * (1 - WEIGHTS.bm25_b + WEIGHTS.bm25_b / usual * part.lengths)
            weights = np.rint(often * ((WEIGHTS.bm25_k1 + 1) * _OF_WEIGHTS) / (often + penalties.take(places)))
            scores.append(np.bincount(places, weights * rarity.repeat(many), part.many))
        whole: Scores = np.concatenate(scores)
        return whole / float(whole.max(initial=1.0))

    def list_texts(self, codes: Codes) -> list[NDArray[Any]]:
        """Return for each result of `terms` the places of the texts that have this term."""
        asked = codes >> TEXT_BITS
        numbers = np.arange(len(codes))
        all_places = [_NOWHERE]
        all_numbers = [_NOWHERE]
        start = 0
        for part in self._parts:
            having, places, _ = part.find_postings(asked)
            all_places.append(places + np.int64(start))
            all_numbers.append(numbers.repeat(having))
            start += part.many
        of_term = np.concatenate(all_numbers)
        by_term = np.concatenate(all_places)[np.argsort(of_term, kind="stable")]
        return np.split(by_term, np.bincount(of_term, minlength=len(codes)).cumsum())[:-1]

    def rarity(self, words: Sequence[str]) -> Scores:
        """Return how rare each word is among these texts (IDF)."""
        codes = terms(words, asked=True)
        having = sum((part.count_texts(codes >> TEXT_BITS) for part in self._parts), np.zeros(len(codes), np.int64))
        fewest = np.full(len(words), self._many)
        np.minimum.at(fewest, codes & _PLACE, having)
        return self._compute_idf(fewest)

    def _compute_idf(self, having: NDArray[Any]) -> Scores:
        return np.log1p((self._many - having + 0.5) / (having + 0.5))


def _round_mean_length(length: int, many: int) -> float:
    """Return the mean length of texts as a power of two, so that it seldom changes when texts are added."""
    return float(2.0 ** np.rint(np.log2(max(length / max(many, 1), 1.0))))


def select_best(scores: Scores, most: int, among: NDArray[Any] | None = None) -> list[int]:
    """Return the positions of the `most` highest scores above 0, best first, equal ones in their order."""
    found = np.flatnonzero(scores) if among is None else among[scores[among] > 0]
    if len(found) > most > 0:
        floor = np.partition(scores[found], len(found) - most)[len(found) - most]
        found = found[scores[found] >= floor]
    return [int(place) for place in found[np.argsort(-scores[found], kind="stable")[:most]]]
