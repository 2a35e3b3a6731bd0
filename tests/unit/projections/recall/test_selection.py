"""Which candidates have a reason to be in a prompt."""

import numpy as np
import pytest

from mnemolog.projections.embedding.model_traits import NO_LIMITS, find_traits
from mnemolog.projections.recall.selection import Evidence, find_relevant

pytestmark = pytest.mark.unit
DEFAULT = find_traits("all-MiniLM-L6-v2@0.1.0")


def select(cosines, limits=DEFAULT.limits, *, word=(), rare=(), copy=(), gone=(), questions=None):
    places = np.arange(len(cosines))
    masks = [np.isin(places, marked) for marked in (word, rare, copy)]
    evidence = Evidence(np.array(cosines), *masks, np.array(questions or [-1] * len(cosines)))
    return np.flatnonzero(find_relevant(evidence, limits, ~np.isin(places, gone))).tolist()


def test_the_best_match_opens_the_way_for_weaker_ones():
    assert select([0.29, 0.2, 0.06]) == []
    assert select([0.31, 0.2, 0.06]) == [0, 1]
    assert select([0.29, 0.2, -0.06], NO_LIMITS) == [0, 1, 2]


def test_neither_a_copy_of_the_query_nor_an_excluded_message_opens_the_way():
    assert select([1.0, 0.2], copy=[0]) == [0]
    assert select([0.9, 0.2, 0.0], gone=[0], questions=[-1, -1, 0]) == []


def test_a_rare_word_or_a_passed_question_is_a_reason_too():
    assert select([0.0, 0.0, 0.0, 0.0], rare=[0], word=[3], questions=[-1, 0, 1, -1]) == [0, 1]
    assert select([np.nan, np.nan], word=[1]) == [1]


def test_only_built_in_models_have_limits_and_scripts_that_they_cannot_read():
    assert [DEFAULT.measure_readable(text) for text in ("Grüße 12", "你好", "abc 好", "🎉")] == [1, 0, 0.5, 1]
    assert (find_traits("api:other").limits, find_traits("api:other").measure_readable("你好")) == (NO_LIMITS, 1)
