"""Detect whether an answer repeats a claim, by looking for shared words that are too rare to be a coincidence.

Each shared word is weighted by how much rarer it is than common words. Adjacent words score more, as does covering a
large part of the claim. Longer texts are more likely to share a word by chance, so the logarithms of both lengths are
subtracted.

Words from the answer's question prove nothing on their own, but an answer can *confirm* a claim using them, as in "No,
you are not allergic to peanuts". In that case, the words shared by the claim, question and answer must cover most of
the claim. A smaller part is enough if it includes the claim's rarest word, and the claim makes up most of a sentence in
both the question and the answer. Words are weighted by rarity, so filler such as "by the way" barely matters.

In a language or script without a frequency list, shared words and numbers only indicate a possible echo, unless the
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
"""The minimum scores for an echo, and for a match to be reported at all. Scores are base-10 logarithms."""
_NEIGHBOURS_SCORE = 1.0
"""The bonus for a sentence in which two words are adjacent, as they are in the claim."""
_COVERAGE_SCORE = 0.5
"""The bonus for a sentence that contains all of a claim's words. Partial coverage earns a proportional share."""
_PAIR_SIZE = 0.7
"""The size of a character pair, relative to a word. Pairs overlap, so a text has more pairs than words."""
_COMMON_RARITY = 2.5
_STOCK_RARITY = 2.75
"""Assistants use stock phrases such as "All tests pass", so their words count for less, and adjacency is ignored."""
_EVERYDAY_WEIGHT = 1.0
"""The minimum weight of the shared words in a possible echo. "cancer" exceeds it, but "go" and "1" do not."""
_CONFIRMED_SHARE = 0.7
_ASKED_SHARE = 0.8
_ANSWERED_SHARE = 0.6
"""How much of the claim, the question and the answer's sentence must match for a confirmation."""
_LEAST_SHARE = 0.3
"""An answer that covers less of a claim is about something else. "True." does not confirm "debug = True"."""
_MAX_SHARE_WEIGHT = 3.25
"""The maximum weight of a word when measuring overlap, so that a long number counts no more than a rare name."""
_QUESTION_SAMPLE = 300
"""How many characters of the question are used to check whether a language's word list applies."""
_CLOSING_SENTENCES = 3
"""How many of an answer's last sentences can be part of a sign-off."""
_FORMULA_WORDS = 3
"""A match of this many words at the very end may just be a sign-off, such as "Don't hesitate to reach out"."""
_QUOTE_SCORE = 2.0
"""The score for a literal repetition in a language without a word list. It counts as an echo at every margin."""
_QUOTABLE_TEXT, _QUOTABLE_SENTENCE, _QUOTABLE_STOCK = 8, 20, 60
"""The minimum length of a literal repetition, for a user's text, a user's sentence and an assistant's sentence."""
SENTENCES_PER_WORD = 20
"""The maximum number of sentences to compare per word, which avoids quadratic time for two long texts."""


class Claim(NamedTuple):
    """A sentence of a memory or message that is being erased or undone."""

    sentence: str
    is_quotable: bool
    """Whether the sentence is too long to be a greeting or a stock phrase."""
    words: frozenset[str]
    size: float
    """The claim's length, which is used to discount chance matches."""
    common_rarity: float
    """The baseline rarity. Only rarity above this level counts."""
    neighbours: frozenset[tuple[str, str]] = frozenset()
    """The pairs of adjacent words."""
    predicate: frozenset[str] = frozenset()
    """The words that can confirm the claim. This is empty for questions and assistant sentences."""
    closing_words: frozenset[str] = frozenset()
    """Words that may be part of an assistant's sign-off. They appear only at the end, and are not names or numbers."""
    required_words: frozenset[str] = frozenset()
    """A sentence must contain all of these words to repeat the claim."""
    figures: frozenset[str] = frozenset()
    """If set, a sentence must contain one of these numbers instead of the `required_words`."""


class Match(NamedTuple):
    """The `words` that an answer shares with a claim. A higher `score` makes a coincidence less likely.

    The score must exceed the usual thresholds by `margin`. A match with `lacks_list` relies on words of unknown rarity,
    and is never an echo.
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
    """A text that is still true, such as the corrected version of a memory."""

    sentences: Container[str] = ()
    words: frozenset[str] = frozenset()
    figures: frozenset[str] = frozenset()


def parse_current_text(text: str) -> CurrentText:
    """Split a current text into its sentences, words and numbers."""
    sentences = _read_sentences(text)
    return CurrentText(sentences.keys(), frozenset().union(*sentences.values()), frozenset(find_figures(text)))


def list_claims(text: str, *, by_assistant: bool = False, current_text: str = "") -> list[Claim]:
    """Return the results of `iterate_claims` as a list."""
    return list(iterate_claims(text, parse_current_text(current_text), by_assistant=by_assistant))


def iterate_claims(text: str, current: CurrentText, *, by_assistant: bool = False) -> Iterator[Claim]:
    """Yield the claims in a memory or message.

    A claim's size is that of its sentence for a user, and that of the whole text for an assistant.

    Sentences that are in the `current` text are skipped, and its words are not evidence on their own.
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

        is_whole = len(sentence) + 1 >= length  # Allow for a final full stop, which splitting may have removed.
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
    """Narrow a claim to the words that the current text no longer contains.

    This yields up to two claims. One has only the wrong words, and matches "It is 410." The other keeps their context,
    because a common number such as 8 proves nothing on its own.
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
    """The words of a question and the user's `name`. An answer can use these without repeating a source."""

    def __init__(self, text: str, name: str) -> None:
        self.text = text
        self.name_words = find_content_words(name)
        self.words = frozenset(find_content_words(text)) - self.name_words

    @cached_property
    def figures(self) -> set[str]:
        """The numbers in the question."""
        return find_figures(self.text)

    @cached_property
    def sentences(self) -> dict[str, list[frozenset[str]]]:
        """Maps each word to the word sets of the question's sentences that contain it."""
        sentences = defaultdict(list)
        for words in _read_sentences(self.text).values():
            question_words = words - self.name_words
            for word in question_words:
                sentences[word].append(question_words)
        return sentences


class ParsedAnswer:
    """An answer, split into sentences. `name` is the user's name. All chunks of an answer share one `question`."""

    def __init__(self, text: str, question: str | ParsedQuestion, name: str = "") -> None:
        self.text = text
        self.question = ParsedQuestion(question, name) if isinstance(question, str) else question
        self._name_words = self.question.name_words

        self.sentences = [Sentence(sentence, words) for sentence, words in _iterate_sentences(text)]
        self._places: dict[str, list[int]] = {}
        """For each word, the indexes of the `sentences` that contain it. These indexes are called `place` below."""
        for place, sentence in enumerate(self.sentences):
            for word in sentence.words:
                self._places.setdefault(word, []).append(place)

        self._words = frozenset(self._places)
        self._own_words = self._words - self.question.words - self._name_words
        """The words that count as evidence, because they are not from the question or the user's name."""
        self._size = _measure_size(self._own_words)

        # Caches, since one answer is compared with many claims.
        self._languages: dict[str, str] = {}
        self._fits: dict[str, LanguageFit] = {}
        self._weights: dict[frozenset[str], float] = {}
        self._top_rarities: dict[frozenset[str], float] = {}

    def shares_words(self, claims: Iterable[Claim]) -> bool:
        """Return whether the answer shares any word with the claims. This is a cheap check without word frequencies."""
        return any(claim.figures or not self._words.isdisjoint(claim.words) for claim in claims)

    def find_matches(
        self, claims: Iterable[Claim], word_counts: WordCounts, margin: float = 0, chunks: int = 1
    ) -> Iterator[Match]:
        """Yield a match for each sentence that may repeat or confirm a claim.

        If the text is one of several `chunks` of an answer, the length of the others also counts.

        A `margin` raises the thresholds, for example for an answer long after the claim. It also suppresses near-miss
        confirmations and isolated numbers.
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
                # Also report shared numbers, which may be inside a word such as "25mg".
                yield Match(_POSSIBLE_SCORE, claim, figures)

    def has_rarest_word(self, claim: Claim) -> bool:
        """Return whether the text contains a claim's rarest word. If not, it may only be asking about the claim."""
        shared = claim.words & self._words
        return bool(shared) and self._find_top_rarity(shared) == self._find_top_rarity(claim.words)

    @cached_property
    def language(self) -> str:
        """The language of the answer and its question."""
        return elect_language(self._markers)

    @cached_property
    def own_figures(self) -> set[str]:
        """The multi-digit numbers in the answer that are not in its question."""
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
        """Yield the matches based on words that are not from the question. `source` is the claim's sentence."""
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
        """Score the sentences that share words with a claim, and return those that score high enough."""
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

        # Skip the slow check for adjacent words if the bonus could not produce a match.
        if score + _NEIGHBOURS_SCORE >= _POSSIBLE_SCORE and self._has_neighbours(place, claim, words):
            score += _NEIGHBOURS_SCORE

        # Discount a shared sign-off, so that on its own it is at most a possible echo.
        formula = words & claim.closing_words
        if len(formula) >= _FORMULA_WORDS and score >= _POSSIBLE_SCORE and place >= self._closing_start:
            score = max(_POSSIBLE_SCORE, score - math.fsum(weights[word] for word in formula))

        is_close = score >= (_POSSIBLE_SCORE if weight > _EVERYDAY_WEIGHT else _ECHO_SCORE)
        return Match(score, claim, words) if is_close else None

    def _score_unlisted(
        self, place: int, claim: Claim, known: dict[str, float], guessed: dict[str, float], chunks: int
    ) -> Iterator[Match]:
        """Yield a match based on the `known` weights, and a near miss that also uses the `guessed` ones."""
        if known and (match := self._score_sentence(place, claim, known, chunks)):
            yield match
        if guessed and (match := self._score_sentence(place, claim, known | guessed, chunks)):
            yield match._replace(lacks_list=True)

    def _choose_language(self, source: Sentence) -> str:
        """Return the answer's language. If the answer fits no word list, the claim is used as extra evidence."""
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
        """Return the shared words that cannot be judged, which is all of them if the language has no word list."""
        if self.sentences[place].has_unlisted_script:
            return words
        if not self._has_listed_language:
            language = self._choose_language(source)
            if not self._fit_language(language).is_likely_with(source.fit_language(language), words):
                return words
        return frozenset(word for word in words if not has_listed_script(word))

    def _find_confirmations(self, claim: Claim, word_counts: WordCounts) -> Iterator[tuple[int, Match]]:
        """Yield the sentences that confirm a claim, or nearly do, using words from the question."""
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
        """Check a sentence that contains only part of a claim's predicate.

        Return a confirmation, a near miss or None.
        """
        share = self._measure_share(words, predicate)
        if share < _LEAST_SHARE:
            return None

        # Check whether the claim makes up most of a sentence in the question, and most of this sentence.
        rarest_word = max(sorted(words), key=self._weigh_word)
        questions = self.question.sentences.get(rarest_word, [])[:SENTENCES_PER_WORD]
        is_asked = any(self._measure_share(predicate, question) >= _ASKED_SHARE for question in questions)
        is_answered = self._measure_share(predicate, self.sentences[place].words) >= _ANSWERED_SHARE
        has_several = _measure_size(words) >= 2  # noqa: PLR2004 -- more than one word

        if share >= _CONFIRMED_SHARE:
            confirms = is_asked or has_several
        else:
            # Require the claim's rarest word, or "I cannot tell you the refund account" would count as confirming it.
            has_rarest = self._find_top_rarity(words) == self._find_top_rarity(predicate)
            confirms = is_asked and is_answered and has_rarest

        is_near_miss = has_several and (is_asked or is_answered)
        return Match(_POSSIBLE_SCORE, claim, words, confirms=confirms) if confirms or is_near_miss else None

    def _measure_share(self, part: frozenset[str], whole: frozenset[str]) -> float:
        """Return the weighted fraction of the words in `whole` that are also in `part`."""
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
        """Return whether a sentence contains the wrong part of a claim (see `_narrow_claim`)."""
        if claim.figures:
            return not claim.figures.isdisjoint(self.sentences[place].figures)
        return claim.required_words <= self.sentences[place].words

    def _has_neighbours(self, place: int, claim: Claim, words: frozenset[str]) -> bool:
        """Return whether a sentence shares a pair of adjacent words with a claim, at least one of them in `words`."""
        pairs = claim.neighbours and claim.neighbours & self.sentences[place].neighbours
        return any(not words.isdisjoint(pair) for pair in pairs)


def _read_sentences(text: str) -> dict[str, frozenset[str]]:
    return dict(_iterate_sentences(text))


def _iterate_sentences(text: str) -> Iterator[tuple[str, frozenset[str]]]:
    for sentence in dict.fromkeys(split_sentences(text)):
        if words := frozenset(find_content_words(sentence)):
            yield sentence, words


def _measure_size(words: frozenset[str]) -> float:
    """Return the number of words, at least 1. A character pair of an unspaced script counts as `_PAIR_SIZE`."""
    return max(1, len(words) - (1 - _PAIR_SIZE) * sum(map(is_unspaced, words)))


def _find_closing_start(sentences: Iterable[frozenset[str]]) -> int:
    """Return the index of the first sentence that could be part of a sign-off, ignoring very short sentences."""
    places = [place for place, words in enumerate(sentences) if len(words) >= _FORMULA_WORDS]
    return max(1, min(places[-_CLOSING_SENTENCES:], default=1))


def _find_closing_words(sentences: Mapping[str, frozenset[str]]) -> frozenset[str]:
    """Return the words that appear only in the last sentences, excluding names and numbers."""
    start = _find_closing_start(sentences.values())
    closing = list(sentences)[start:]
    # A word with a capital letter counts as a name, unless it begins its sentence.
    names = " ".join(word for sentence in closing for word in sentence.split()[1:] if word != word.lower())
    words = frozenset(word for sentence in closing for word in sentences[sentence] if word.isalpha())
    return words.difference(find_content_words(names), *list(sentences.values())[:start])


def _find_predicate(sentence: str, words: frozenset[str]) -> frozenset[str]:
    """Return the words that confirm a sentence. The first word may be a name, which an answer replaces with "you"."""
    # The Latin, the full-width and the Arabic question mark.
    if sentence.rstrip().endswith(("?", "\uff1f", "\u061f")):
        return frozenset()
    first_word = sentence.split(maxsplit=1)[0]
    rest = words - find_content_words(first_word)
    return rest if first_word[0].isupper() and len(rest) > 1 else words
