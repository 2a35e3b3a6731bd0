"""Score an owner's texts by the words of a query (BM25).

1. Scores depend on these texts only: the rarity of a term is counted among them, never among other owners' texts
   (guarantee 8).
2. The texts are kept in parts, each much smaller than the one before it. New texts form a new part, so adding a few
   takes the same time however many there are. Small parts are joined.
3. Scores do not depend on how the texts are divided: all numbers are rounded so that sums are exact in any order.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.words.stop_words import is_stop_word, strip_chinese_stop_words
from mnemolog.projections.words.terms import TEXT_BITS, Codes, list_han_characters, terms

Scores = NDArray[np.float64]

_STEP = 1_000_000
"""Characters that are split into terms at once, which takes a hundred times as many bytes."""
_MANY, _FREQUENT = 1_000, 8
"""From so many texts on, a term of more than one in 8 also gets a row of its weight in each text: rows add faster."""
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
        if len(texts) > 1 and sum(map(len, texts)) > _STEP:
            return cls.of(texts[: len(texts) // 2]).concatenate(cls.of(texts[len(texts) // 2 :]))
        codes, often = np.unique(terms(texts), return_counts=True)
        return cls(codes, np.minimum(often, _MOST_OFTEN).astype(np.uint16), len(texts))

    def concatenate(self, other: _Terms) -> _Terms:
        """Return the terms of these texts and of further ones."""
        codes = np.concatenate([self.codes, other.codes + np.uint64(self.many)])
        order = np.argsort(codes, kind="stable")
        return _Terms(codes[order], np.concatenate([self.often, other.often])[order], self.many + other.many)


class _Part:
    """The weight of each term in each of some consecutive texts."""

    def __init__(self, found: _Terms, usual: float) -> None:
        """`usual` is the length that most texts of the owner have, about."""
        codes, often, many = found
        terms_of = codes >> TEXT_BITS
        begins = np.flatnonzero(np.concatenate([[True], terms_of[1:] != terms_of[:-1]])) if len(codes) else _NOWHERE
        self._terms = terms_of[begins]
        self._ends = np.append(begins, len(codes))
        self._having = np.diff(self._ends)
        self._places = (codes & _PLACE).astype(np.int32)
        self._often = often
        self.many = many
        self._kept: NDArray[np.bool_] | None = None
        self.lengths = lengths = np.bincount(self._places, often, many)
        penalty = WEIGHTS.bm25_k1 * (1 - WEIGHTS.bm25_b + WEIGHTS.bm25_b * lengths / usual)
        weights = often * (WEIGHTS.bm25_k1 + 1) / (often + penalty[self._places])
        self._weights = (np.rint(weights * _OF_WEIGHTS) / _OF_WEIGHTS).astype(np.float32)
        self._rows: dict[int, NDArray[np.float32]] = {}
        for term in np.flatnonzero(self._having * _FREQUENT > many) if many >= _MANY else ():
            part = slice(*self._ends[term : term + 2])
            row = self._rows[int(term)] = np.zeros(many, np.float32)
            row[self._places[part]] = self._weights[part]
        lists = (self._terms, self._ends, self._places, self._often, self._weights, *self._rows.values())
        self.size = sum(one.nbytes for one in lists)

    @property
    def terms(self) -> _Terms:
        """What it was made from."""
        left = self._often > 0 if self._kept is None else self._kept[self._places]
        codes = np.repeat(self._terms << TEXT_BITS, np.diff(self._ends))[left]
        return _Terms(codes + self._places[left].astype(np.uint64), self._often[left], self.many)

    def keep(self, kept: NDArray[np.bool_]) -> _Part:
        """Return a part that shares its arrays with this one, but has only some of the texts."""
        part = copy(self)
        part._kept = None if kept.all() else kept  # noqa: SLF001 -- its own copy
        return part

    def drop(self, place: int) -> int:
        """Forget the terms of a text; return how many it had."""
        at = np.flatnonzero(self._places == place)
        length = int(self._often[at].sum())
        self._often[at], self._weights[at] = 0, 0.0
        for term in (np.searchsorted(self._ends, at, "right") - 1).tolist():
            self._having[term] -= 1
            if (row := self._rows.get(term)) is not None:
                row[place] = 0.0
        return length

    def locate_terms(self, asked: Codes) -> tuple[NDArray[Any], NDArray[Any]]:
        """Return the place of each term that is asked for, and how many texts have it."""
        if not len(self._terms):
            return np.zeros(len(asked), np.int64), np.zeros(len(asked), np.int64)
        at = np.minimum(np.searchsorted(self._terms, asked), len(self._terms) - 1)
        having = self._having[at]
        if self._kept is not None:
            having = np.array([self._kept[self._places[slice(*self._ends[one : one + 2])]].sum() for one in at], int)
        return at, np.where(self._terms[at] == asked, having, 0)

    def list_texts(self, asked: Codes) -> list[NDArray[np.int32]]:
        """Return the places of the texts that have each term."""
        at, having = self.locate_terms(asked)
        spans = [slice(*self._ends[one : one + 2]) if many else slice(0) for one, many in zip(at, having, strict=True)]
        return [self._places[span][self._often[span] > 0] for span in spans]

    def scores(self, at: NDArray[Any], having: NDArray[Any], rarity: Scores) -> Scores:
        """Return the sum of the weights of these terms in each text."""
        known = np.flatnonzero(having)
        scores = np.zeros(self.many)
        places, weights = [self._places[:0]], [np.zeros(0)]
        begins, ends = self._ends[at[known]].tolist(), self._ends[at[known] + 1].tolist()
        for term, begin, end, rare in zip(at[known].tolist(), begins, ends, rarity[known], strict=True):
            if (row := self._rows.get(term)) is not None:
                scores += row * rare
            else:
                places.append(self._places[begin:end])
                weights.append(self._weights[begin:end] * rare)
        # Together, as most terms are in few texts, and each call of numpy takes longer than adding those.
        found: Scores = scores + np.bincount(np.concatenate(places), np.concatenate(weights), self.many)
        return found if self._kept is None else found * self._kept


class TermIndex:
    """The terms of an owner's texts, in their order. The texts themselves are not kept."""

    def __init__(self, parts: Sequence[_Part] = (), many: int = 0, length: int = 0, usual: float = 1.0) -> None:
        """Without arguments, start empty."""
        self._parts, self._many, self._length, self._usual = list(parts), many, length, usual

    @property
    def size(self) -> int:
        """The number of bytes in memory."""
        return sum(part.size for part in self._parts)

    def add(self, texts: Sequence[str]) -> None:
        """Add further texts. Another thread may do it."""
        last = _Terms.of(texts)
        many, length = self._many + len(texts), self._length + int(last.often.sum(dtype=np.int64))
        usual = _round_mean_length(length, many)
        parts = self._parts.copy() if usual == self._usual else [_Part(part.terms, usual) for part in self._parts]
        while parts and last.many * _SMALLER > parts[-1].many:
            last = parts.pop().terms.concatenate(last)
        self._parts, self._many, self._length, self._usual = [*parts, _Part(last, usual)], many, length, usual

    def keep(self, kept: NDArray[np.bool_]) -> TermIndex:
        """Return a cheap copy with only some of the texts, at their places. Call its `add` before it scores."""
        parts, start, length = [], 0, 0
        for part in self._parts:
            own = kept[start : start + part.many]
            parts.append(part.keep(own))
            start, length = start + part.many, length + int(part.lengths[own].sum())
        return TermIndex(parts, int(kept.sum()), length, self._usual)

    def drop(self, place: int) -> None:
        """Forget a text. The others keep their places."""
        for part in self._parts:
            if place < part.many:
                self._length -= part.drop(place)
                self._many -= 1
                return
            place -= part.many

    def scores(self, query: str) -> Scores:
        """Return a score in 0..1 for each text: how much of the query it contains, with rare terms counting more."""
        subject = " ".join(word for word in query.split() if not is_stop_word(word))
        subject = strip_chinese_stop_words(subject)
        codes = np.sort(terms([subject, " ".join(list_han_characters(subject)), query], asked=True))
        asked, first = np.unique(codes >> TEXT_BITS, return_index=True)
        found = [part.locate_terms(asked) for part in self._parts]
        having = sum((many for _, many in found), np.zeros(len(asked), np.int64))
        factors = np.take([1, WEIGHTS.han_character, WEIGHTS.stop_word], (codes[first] & _PLACE).astype(np.intp))
        rarity = self._compute_idf(having) ** WEIGHTS.rarity_power * factors
        rarity = np.rint(rarity / (rarity.sum() or 1.0) * _OF_RARITY) / _OF_RARITY
        scores = [part.scores(at, many, rarity) for part, (at, many) in zip(self._parts, found, strict=True)]
        whole: Scores = np.concatenate([np.zeros(0), *scores])
        return whole / float(whole.max(initial=1.0))

    def list_texts(self, codes: Codes) -> list[NDArray[Any]]:
        """Return for each result of `terms` the places of the texts that have this term. Not for a copy of `keep`."""
        lists: list[list[NDArray[Any]]] = [[_NOWHERE] * len(codes)]
        start = 0
        for part in self._parts:
            lists.append([places + start for places in part.list_texts(codes >> TEXT_BITS)])
            start += part.many
        return [np.concatenate(places) for places in zip(*lists, strict=True)]

    def rarity(self, words: Sequence[str]) -> Scores:
        """Return how rare each word is among these texts (IDF)."""
        codes = terms(words, asked=True)
        having = sum((part.locate_terms(codes >> TEXT_BITS)[1] for part in self._parts), np.zeros(len(codes), np.int64))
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
