"""Detect whether an answer repeats a claim: whether a sentence shares words with it that are too rare for chance.

Each shared word counts by its rarity above that of the commonest words. Two adjacent words count more, and so does a
large share of the claim. Longer texts have more chances to share a word, so the logarithms of both lengths are
subtracted.

The words of the answer's question prove nothing alone. But an answer can *confirm* a claim in those very words, as
in "No, you are not allergic to peanuts". Then the words that all three have must be most of what they say. That is
measured by rarity, so "by the way" or another form of "to be" hardly matters, in any language.

In a language or script without a list of frequencies, shared words and numbers make an echo only possible, unless the
claim is repeated literally.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping
from functools import cached_property
from typing import NamedTuple

from mnemolog.projections.words.content_words import find_content_words, find_figures, find_neighbours, split_sentences
from mnemolog.projections.words.splitting import is_unspaced
from mnemolog.service.echoes.rarity import WordCounts, elect_language, find_markers, measure_general_rarity
from mnemolog.service.echoes.unlisted import LanguageFit, Sentence, guess_weights, has_listed_script

_ECHO_SCORE = 0.6
_POSSIBLE_SCORE = -1.0
"""The scores from which a match is an echo, and from which it is reported at all. Scores are decimal logarithms."""
_NEIGHBOURS_SCORE = 1.0
"""The bonus of a sentence that has two of a claim's words next to each other, as the claim does."""
_COVERAGE_SCORE = 0.5
"""The bonus of a sentence with all of a claim's words. A sentence with some of them gets a proportional share."""
_PAIR_SIZE = 0.7
"""The size of a character pair, relative to a word. Pairs overlap, so a text has more pairs than words."""
_COMMON_RARITY = 2.5
_STOCK_RARITY = 2.75
"""An assistant has stock phrases, such as "All tests pass". So its words count less, and adjacency not at all."""
_EVERYDAY_WEIGHT = 1.0
"""Shared words must weigh more than this for a possible echo: "cancer" does, and "go" or "1" does not."""
_CONFIRMED_SHARE = 0.7
_ASKED_SHARE = 0.8
_ANSWERED_SHARE = 0.6
"""The shares from which words count as most of the claim, of the question, and of the answer's sentence."""
_LEAST_SHARE = 0.3
"""An answer with a smaller share of a claim is about something else: "True." does not confirm "debug = True"."""
_MAX_SHARE_WEIGHT = 3.25
"""The cap on a word's weight in a share, so that a long number counts no more than a rare name."""
_QUESTION_SAMPLE = 300
"""How many characters of the question help to judge whether a language's word list fits."""
_CLOSING_SENTENCES = 3
"""How many of an answer's last sentences may belong to a closing formula."""
_FORMULA_WORDS = 3
"""Two answers that share this many words only at their ends may just close alike: "Don't hesitate to reach out"."""
_QUOTE_SCORE = 2.0
"""The score of a literal repetition in a language without a list. It is an echo at every margin."""
_QUOTABLE_TEXT, _QUOTABLE_SENTENCE, _QUOTABLE_STOCK = 8, 20, 60
"""The minimum length of such a repetition: of a person's whole text, of a person's sentence, and of an assistant's."""
SENTENCES_PER_WORD = 20
"""The most sentences compared per word. Without a limit, two long texts would take quadratic time."""


class Claim(NamedTuple):
    """A sentence of a memory or message that is being erased or undone."""

    sentence: str
    is_quotable: bool
    """Whether the sentence is too long to be a greeting or a stock phrase."""
    words: frozenset[str]
    size: float
    """The length whose logarithm is subtracted from a score."""
    common_rarity: float
    """Only a word's rarity above this counts."""
    neighbours: frozenset[tuple[str, str]] = frozenset()
    """The pairs of adjacent words."""
    predicate: frozenset[str] = frozenset()
    """The words that can confirm the claim. A question and an assistant's sentence have none."""
    closing_words: frozenset[str] = frozenset()
    """The words that may be an assistant's closing formula: only at the message's end, and no names or numbers."""
    required_words: frozenset[str] = frozenset()
    """Only a sentence with all of these can repeat the claim."""
    figures: frozenset[str] = frozenset()
    """If there are any, they replace `required_words`, and a sentence needs one of them."""


class Match(NamedTuple):
    """The `words` that an answer shares with a claim. The higher the `score`, the less likely that is chance.

    The score has to exceed the usual thresholds by the `margin`. A match that `lacks_list` is close only by words
    whose rarity is unknown, and is never an echo.
    """

    score: float
    claim: Claim
    words: frozenset[str]
    confirms: bool = False
    margin: float = 0
    lacks_list: bool = False

    def is_echo(self, *, reversible: bool) -> bool:
        """Return whether the answer counts as an echo. A confirmation counts only for a `reversible` action."""
        is_strong = self.score >= _ECHO_SCORE + self.margin or (self.confirms and reversible and not self.margin)
        return is_strong and not self.lacks_list


class CurrentText(NamedTuple):
    """A text that still holds, such as the corrected version of a memory."""

    sentences: Container[str] = ()
    words: frozenset[str] = frozenset()
    figures: frozenset[str] = frozenset()


def parse_current_text(text: str) -> CurrentText:
    """Split a text that still holds into its sentences, words and figures."""
    sentences = _read_sentences(text)
    return CurrentText(sentences.keys(), frozenset().union(*sentences.values()), frozenset(find_figures(text)))


def list_claims(text: str, *, by_assistant: bool = False, current_text: str = "") -> list[Claim]:
    """Return all that `iterate_claims` yields."""
    return list(iterate_claims(text, parse_current_text(current_text), by_assistant=by_assistant))


def iterate_claims(text: str, current: CurrentText, *, by_assistant: bool = False) -> Iterator[Claim]:
    """Yield the claims of a memory or message. A person's sentences are sized separately, an assistant's together.

    The sentences of the `current` text are skipped, and its words are no evidence by themselves.
    """
    if by_assistant:
        sentences = _read_sentences(text)
        size = _measure_size(frozenset().union(*sentences.values()))
        closing_words = _find_closing_words(sentences)
        for sentence, words in sentences.items():
            is_quotable = len(sentence) >= _QUOTABLE_STOCK and not words & closing_words
            yield Claim(sentence, is_quotable, words, size, _STOCK_RARITY, closing_words=words & closing_words)
        return

    length = len(text.rstrip())
    for sentence, words in _iterate_sentences(text):
        if sentence in current.sentences:
            continue

        is_whole = len(sentence) + 1 >= length  # Some full stops are no part of their sentence.
        claim = Claim(
            sentence,
            len(sentence) >= (_QUOTABLE_TEXT if is_whole else _QUOTABLE_SENTENCE),
            words,
            _measure_size(words),
            _COMMON_RARITY,
            find_neighbours(sentence),
            _find_predicate(sentence, words),
        )
        yield from _narrow_claim(claim, current)


def _narrow_claim(claim: Claim, current: CurrentText) -> Iterator[Claim]:
    """Yield the ways to repeat the wrong part of a claim: by its words alone, or by all of them in their context.

    The first finds "It is 410." The second finds a common figure such as 8, which proves nothing alone.
    """
    if claim.words.isdisjoint(current.words):
        yield claim
        return

    wrong_words = claim.words - current.words
    wrong_figures = frozenset(find_figures(claim.sentence) - current.figures)
    if wrong_figures and all(map(find_figures, wrong_words)):  # Only figures are wrong.
        claim = claim._replace(figures=wrong_figures)
        wrong_words = wrong_words or frozenset(find_content_words(", ".join(wrong_figures)))

    if wrong_words:
        yield claim._replace(words=wrong_words, predicate=frozenset())
    yield claim._replace(required_words=wrong_words)


class ParsedQuestion:
    """The words that an answer may have from elsewhere: those of its question, and those of the person's `name`."""

    def __init__(self, text: str, name: str) -> None:
        self.text = text
        self.name_words = find_content_words(name)
        self.words = frozenset(find_content_words(text)) - self.name_words

    @cached_property
    def figures(self) -> set[str]:
        """The numbers of the question."""
        return find_figures(self.text)

    @cached_property
    def sentences(self) -> dict[str, list[frozenset[str]]]:
        """The words of each sentence of the question, by word."""
        sentences = defaultdict(list)
        for words in _read_sentences(self.text).values():
            question_words = words - self.name_words
            for word in question_words:
                sentences[word].append(question_words)
        return sentences


class ParsedAnswer:
    """The sentences of an answer to a `question` of the person `name`. The chunks of an answer share one question."""

    def __init__(self, text: str, question: str | ParsedQuestion, name: str = "") -> None:
        self.text = text
        self.question = ParsedQuestion(question, name) if isinstance(question, str) else question
        self._name_words = self.question.name_words

        self.sentences = [Sentence(sentence, words) for sentence, words in _iterate_sentences(text)]
        self._places: dict[str, list[int]] = {}
        """By word, the indexes in `sentences` of those that have it. Such an index is called a `place` below."""
        for place, sentence in enumerate(self.sentences):
            for word in sentence.words:
                self._places.setdefault(word, []).append(place)

        self._words = frozenset(self._places)
        self._own_words = self._words - self.question.words - self._name_words
        """The words that can be evidence: the answer has them neither from its question nor from the user's name."""
        self._size = _measure_size(self._own_words)

        # Caches, since one answer is compared with many claims.
        self._languages: dict[str, str] = {}
        self._fits: dict[str, LanguageFit] = {}
        self._weights: dict[frozenset[str], float] = {}
        self._top_rarities: dict[frozenset[str], float] = {}

    def shares_words(self, claims: Iterable[Claim]) -> bool:
        """Return whether the answer shares any word with the claims: a cheap check that needs no frequencies."""
        return any(claim.figures or not self._words.isdisjoint(claim.words) for claim in claims)

    def find_matches(
        self, claims: Iterable[Claim], word_counts: WordCounts, margin: float = 0, chunks: int = 1
    ) -> Iterator[Match]:
        """Yield a match for each sentence of the answer that possibly repeats a claim, and each confirmation.

        If the text is one of several `chunks` of an answer, the length of the others counts, too.

        A `margin` raises the thresholds, as for an answer that comes long after the claim. With one, near misses of a
        confirmation and lone figures are not reported.
        """
        for claim in claims:
            source = Sentence(claim.sentence, claim.words)
            for match in self._score_sentences(claim, source, word_counts, chunks):
                if match.score >= min(_POSSIBLE_SCORE + margin, _ECHO_SCORE):
                    yield match._replace(margin=margin)

            for place, match in self._find_confirmations(claim, word_counts):
                if (match.confirms or not margin) and self._has_required_words(place, claim):
                    lacks_list = bool(self._find_unlisted(place, source, match.words))
                    yield match._replace(margin=margin, lacks_list=lacks_list)

            if not margin and (figures := self._find_own_figures(claim)):
                yield Match(_POSSIBLE_SCORE, claim, figures)  # As in "25mg", a figure may be no word of its own.

    def has_rarest_word(self, claim: Claim) -> bool:
        """Return whether the text has a claim's rarest word, and so does more than ask about the claim."""
        shared = claim.words & self._words
        return bool(shared) and self._find_top_rarity(shared) == self._find_top_rarity(claim.words)

    @cached_property
    def language(self) -> str:
        """The language of the answer and its question."""
        return elect_language(self._markers)

    @cached_property
    def own_figures(self) -> set[str]:
        """The figures of several digits that the answer has not taken from its question."""
        return {figure for figure in find_figures(self.text) - self.question.figures if len(figure) > 1}

    @cached_property
    def _markers(self) -> set[str]:
        return find_markers([self.text, self.question.text])

    @cached_property
    def _has_listed_language(self) -> bool:
        return self._fit_language(self.language).is_clear()

    @cached_property
    def _closing_start(self) -> int:
        return _find_closing_start(sentence.words for sentence in self.sentences)

    def _score_sentences(self, claim: Claim, source: Sentence, word_counts: WordCounts, chunks: int) -> Iterator[Match]:
        """Yield the matches by the answer's own words. `source` is the claim's sentence."""
        matches = self._weigh_sentences(claim, word_counts, self.language, chunks)
        if matches and (language := self._choose_language(source)) != self.language:
            matches = self._weigh_sentences(claim, word_counts, language, chunks)

        for place, weights, match in matches:
            if not self._has_required_words(place, claim):
                continue

            unlisted_words = self._find_unlisted(place, source, match.words)
            if not unlisted_words:
                yield match
            elif claim.is_quotable and source.letters in self.sentences[place].letters:
                yield Match(_QUOTE_SCORE, claim, frozenset(weights))
            else:
                known = {word: weight for word, weight in weights.items() if word not in unlisted_words}
                guessed = guess_weights({word: weights[word] for word in unlisted_words}, source, self.sentences[place])
                yield from self._score_unlisted(place, claim, known, guessed, chunks)

    def _weigh_sentences(
        self, claim: Claim, word_counts: WordCounts, language: str, chunks: int
    ) -> list[tuple[int, dict[str, float], Match]]:
        """Return the position, shared word weights and match of each sentence that scores high enough."""
        weights_by_place: dict[int, dict[str, float]] = defaultdict(dict)
        for word in claim.words & self._own_words:
            if (weight := word_counts.measure_rarity(word, language) - claim.common_rarity) > 0:
                for place in self._places[word][:SENTENCES_PER_WORD]:
                    weights_by_place[place][word] = weight

        matches = []
        for place, weights in weights_by_place.items():
            if match := self._score_sentence(place, claim, weights, chunks):
                matches.append((place, weights, match))
        return matches

    def _score_sentence(self, place: int, claim: Claim, weights: dict[str, float], chunks: int) -> Match | None:
        """Score one sentence by the `weights` of its shared words. Return None if the score is too low."""
        words = frozenset(weights)
        weight = math.fsum(weights.values())
        score = weight - math.log10(claim.size * self._size * chunks)
        score += _COVERAGE_SCORE * len(claim.words & self.sentences[place].words) / len(claim.words)

        # Finding adjacent words takes time, so it is skipped if the bonus could not make a match.
        if score + _NEIGHBOURS_SCORE >= _POSSIBLE_SCORE and self._has_neighbours(place, claim, words):
            score += _NEIGHBOURS_SCORE

        # A shared closing formula can make an echo possible, but no more than that.
        formula = words & claim.closing_words
        if len(formula) >= _FORMULA_WORDS and score >= _POSSIBLE_SCORE and place >= self._closing_start:
            score = max(_POSSIBLE_SCORE, score - math.fsum(weights[word] for word in formula))

        is_close = score >= (_POSSIBLE_SCORE if weight > _EVERYDAY_WEIGHT else _ECHO_SCORE)
        return Match(score, claim, words) if is_close else None

    def _score_unlisted(
        self, place: int, claim: Claim, known: dict[str, float], guessed: dict[str, float], chunks: int
    ) -> Iterator[Match]:
        """Yield the match by the words whose weights are `known`, and a near miss by the `guessed` ones, too."""
        if known and (match := self._score_sentence(place, claim, known, chunks)):
            yield match
        if guessed and (match := self._score_sentence(place, claim, known | guessed, chunks)):
            yield match._replace(lacks_list=True)

    def _choose_language(self, source: Sentence) -> str:
        """Return the answer's language. If its words do not fit that list, the claim helps to detect it."""
        if self._has_listed_language:
            return self.language
        if source.text not in self._languages:
            self._languages[source.text] = elect_language(find_markers([source.text]) | self._markers)
        return self._languages[source.text]

    def _fit_language(self, language: str) -> LanguageFit:
        if language not in self._fits:
            self._fits[language] = LanguageFit(f"{self.question.text[:_QUESTION_SAMPLE]} {self.text}", language)
        return self._fits[language]

    def _find_unlisted(self, place: int, source: Sentence, words: frozenset[str]) -> frozenset[str]:
        """Return the shared words that the rule cannot judge: all, unless the texts are in a language with a list."""
        if self.sentences[place].has_unlisted_script:
            return words
        if not self._has_listed_language:
            language = self._choose_language(source)
            if not self._fit_language(language).is_likely_with(source.fit_language(language), words):
                return words
        return frozenset(word for word in words if not has_listed_script(word))

    def _find_confirmations(self, claim: Claim, word_counts: WordCounts) -> Iterator[tuple[int, Match]]:
        """Yield the position and match of each sentence that says a claim in its question's words, or nearly."""
        predicate = claim.predicate - self._name_words
        repeated_words = predicate & self.question.words & self._words
        shared_by_place: dict[int, set[str]] = defaultdict(set)
        for word in repeated_words:
            for place in self._places[word][:SENTENCES_PER_WORD]:
                shared_by_place[place].add(word)

        for place, shared in shared_by_place.items():
            words = frozenset(shared)
            rarities = [word_counts.measure_rarity(word, self.language) for word in words]
            is_distinctive = math.fsum(max(0, rarity - _COMMON_RARITY) for rarity in rarities) > _EVERYDAY_WEIGHT
            if words == predicate and (is_distinctive or len(words) > 1):
                yield place, Match(_POSSIBLE_SCORE, claim, words, confirms=True)
            elif is_distinctive and (match := self._match_partly(place, claim, predicate, words)):
                yield place, match

    def _match_partly(self, place: int, claim: Claim, predicate: frozenset[str], words: frozenset[str]) -> Match | None:
        """Judge a sentence that has only some `words` of a predicate. Return a confirmation, a near miss, or None."""
        share = self._measure_share(words, predicate)
        if share < _LEAST_SHARE:
            return None

        # Is the claim most of what a sentence of the question asks, and most of what this sentence answers?
        rarest_word = max(sorted(words), key=self._weigh_word)
        questions = self.question.sentences.get(rarest_word, [])[:SENTENCES_PER_WORD]
        is_asked = any(self._measure_share(predicate, question) >= _ASKED_SHARE for question in questions)
        is_answered = self._measure_share(predicate, self.sentences[place].words) >= _ANSWERED_SHARE
        has_several = _measure_size(words) >= 2  # noqa: PLR2004 -- more than one word

        if share >= _CONFIRMED_SHARE:
            confirms = is_asked or has_several
        else:
            # Without the rarest word, an answer only names the subject: "I cannot tell you the refund account."
            has_rarest = self._find_top_rarity(words) == self._find_top_rarity(predicate)
            confirms = is_asked and is_answered and has_rarest

        is_near_miss = has_several and (is_asked or is_answered)
        return Match(_POSSIBLE_SCORE, claim, words, confirms=confirms) if confirms or is_near_miss else None

    def _measure_share(self, part: frozenset[str], whole: frozenset[str]) -> float:
        """Return the share of the weight of the words in `whole` that belongs to the words that `part` has, too."""
        if whole not in self._weights:
            self._weights[whole] = math.fsum(map(self._weigh_word, whole - self._name_words))
        return math.fsum(map(self._weigh_word, part & whole)) / (self._weights[whole] or 1)

    def _find_top_rarity(self, words: frozenset[str]) -> float:
        if words not in self._top_rarities:
            self._top_rarities[words] = max(measure_general_rarity(word, self.language) for word in words)
        return self._top_rarities[words]

    def _weigh_word(self, word: str) -> float:
        return min(max(0, measure_general_rarity(word, self.language) - _COMMON_RARITY), _MAX_SHARE_WEIGHT)

    def _find_own_figures(self, claim: Claim) -> frozenset[str]:
        return claim.figures and claim.figures & self.own_figures

    def _has_required_words(self, place: int, claim: Claim) -> bool:
        """Return whether a sentence has the part of a claim that is wrong (see `_narrow_claim`)."""
        if claim.figures:
            return not claim.figures.isdisjoint(self.sentences[place].figures)
        return claim.required_words <= self.sentences[place].words

    def _has_neighbours(self, place: int, claim: Claim, words: frozenset[str]) -> bool:
        """Return whether a sentence shares a pair of adjacent words with a claim, of which one is in `words`."""
        pairs = claim.neighbours and claim.neighbours & self.sentences[place].neighbours
        return any(not words.isdisjoint(pair) for pair in pairs)


def _read_sentences(text: str) -> dict[str, frozenset[str]]:
    return dict(_iterate_sentences(text))


def _iterate_sentences(text: str) -> Iterator[tuple[str, frozenset[str]]]:
    """Yield the different sentences that have content words, with those words."""
    for sentence in dict.fromkeys(split_sentences(text)):
        if words := frozenset(find_content_words(sentence)):
            yield sentence, words


def _measure_size(words: frozenset[str]) -> float:
    """Return the number of words, at least 1. A character pair of an unspaced script counts as `_PAIR_SIZE`."""
    return max(1, len(words) - (1 - _PAIR_SIZE) * sum(map(is_unspaced, words)))


def _find_closing_start(sentences: Iterable[frozenset[str]]) -> int:
    """Return the place of the first sentence that may belong to a closing formula. "Take care!" is not counted."""
    places = [place for place, words in enumerate(sentences) if len(words) >= _FORMULA_WORDS]
    return max(1, min(places[-_CLOSING_SENTENCES:], default=1))


def _find_closing_words(sentences: Mapping[str, frozenset[str]]) -> frozenset[str]:
    """Return the words that only the last sentences have, except for names and numbers."""
    start = _find_closing_start(sentences.values())
    closing = list(sentences)[start:]
    # A word with a capital letter counts as a name, unless it begins its sentence.
    names = " ".join(word for sentence in closing for word in sentence.split()[1:] if word != word.lower())
    words = frozenset(word for sentence in closing for word in sentences[sentence] if word.isalpha())
    return words.difference(find_content_words(names), *list(sentences.values())[:start])


def _find_predicate(sentence: str, words: frozenset[str]) -> frozenset[str]:
    """Return the words that confirm a sentence. Its first word may be a name, for which an answer says "you"."""
    # The Latin, the full-width and the Arabic question mark.
    if sentence.rstrip().endswith(("?", "\uff1f", "\u061f")):
        return frozenset()
    first_word = sentence.split(maxsplit=1)[0]
    rest = words - find_content_words(first_word)
    return rest if first_word[0].isupper() and len(rest) > 1 else words
