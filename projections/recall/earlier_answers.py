"""Questions that ask for an earlier answer of the assistant, such as "Give me that query again".

1. Grammar tells them apart from other turns. The models' vectors cannot: they encode the subject, and not the tense.
2. Only the subject is searched for, since "recommend" and "again" are rare words that would outweigh it.
3. A request and its answer are ranked as one, because the request says best what its answer is about.
4. The best answer is shown whole, and so is a second that is close. After a weak match, none is.
"""

from __future__ import annotations

import re

import numpy as np

from mnemolog.projections.recall.message_table import NEXT, NONE, Mask, MessageTable, Places, select_top
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.recall.wording import detect_languages, has_question, join_words, load_vocabulary, split_words
from mnemolog.projections.words.scoring import Scores

_QUESTION_CHARACTERS = 500
_SENTENCE_END = re.compile(r"(?<=[.!?]) +")
_LEAD_STEP = 4.0
"""The score by which a whole answer leads the next. It exceeds any difference in `WEIGHTS.cost`."""


def find_answer_subject(text: str) -> str | None:
    """Return the subject of a turn that asks for an earlier answer, or "" if it names none. Other turns get None."""
    if len(text) > _QUESTION_CHARACTERS or "\n" in text.strip():  # Such a turn brings its own text to work on.
        return None

    words = split_words(text)
    for language in detect_languages(words):
        if not language.about_answer:
            continue
        vocabulary = load_vocabulary(language)
        sentences = [
            join_words(split_words(sentence), language) + " ?" * has_question(sentence)
            for sentence in _SENTENCE_END.split(text)
        ]
        if vocabulary.about_answer.search("\n".join(sentences)):
            return " ".join(word for run in vocabulary.asking_again.split(words) for word in run)
    return None


def find_partners(table: MessageTable) -> Places:
    """Return for a request the position of its answer, and the reverse. Any other message has its own."""
    following = table.neighbours[NEXT]
    requests = np.flatnonzero(~table.by_assistant & (following != NONE) & table.by_assistant[following])
    partners = np.arange(len(following))
    partners[requests] = following[requests]
    partners[following[requests]] = requests
    return partners


def promote_answers(scores: Scores, partners: Places, among: Mask) -> tuple[Scores, list[int]]:
    """Put the best answers first, each before its request. Return the new scores, and the answers to show whole."""
    answers = select_top(np.where(among, scores, -np.inf), WEIGHTS.whole_answers)
    # The best answer may be a short reply, for which its request stands.
    best = scores[among | among[partners]].max(initial=-np.inf)
    answers = answers[scores[answers] >= best - WEIGHTS.rival_answer]
    leads = scores.max() + _LEAD_STEP * (WEIGHTS.whole_answers - np.arange(len(answers)))

    promoted = scores.copy()
    requests = partners[answers]
    promoted[requests] = np.where(np.isfinite(scores[requests]), leads - 1, -np.inf)
    promoted[answers] = leads
    return promoted, answers.tolist()
