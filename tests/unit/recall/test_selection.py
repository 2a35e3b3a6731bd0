"""Tests for selecting the candidates that are relevant enough for a prompt."""

import numpy as np
import pytest

from mnemolog.projections.embedding.model_traits import find_traits
from mnemolog.projections.messages.vectors import NOT_COMPARED, Cosines
from mnemolog.recall.ranking.selection import count_places, weigh_reasons

pytestmark = pytest.mark.unit


def weigh(cosines, coverage=0.0, repeats=(), hidden_mean=0.0, small_talk_level=0.0):
    plain = np.array(cosines)
    is_repeat = np.isin(np.arange(len(plain)), repeats)
    compared = Cosines(plain, plain, hidden_mean=hidden_mean)
    return weigh_reasons(np.zeros(len(plain)) + coverage, compared, ~np.isnan(plain), is_repeat, small_talk_level)


def test_keyword_coverage_adds_to_a_cosine_or_replaces_a_missing_one():
    reasons = weigh([0.21, 0.15, 0.15, np.nan, np.nan], coverage=[0, 0, 0.2, 0.1, 0.05])
    assert reasons.find_sufficient(None).tolist() == [True, False, True, True, False]


def test_a_callers_threshold_is_the_minimum_cosine():
    reasons = weigh([0.12, 0.05, 0.6, np.nan], coverage=[0, 1, 1, 0.1])
    assert reasons.find_sufficient(0.1).tolist() == [True, False, True, True]
    assert reasons.find_sufficient(0.7).tolist() == [False, False, False, True]


def test_the_strongest_match_decides_how_many_messages_are_included():
    assert [count_places(strength) for strength in (-np.inf, 0.19, 0.2, 0.27, 0.45)] == [0, 0, 1, 2, 17]


def test_a_similarity_shared_by_all_texts_selects_none_of_them():
    assert count_places(weigh([0.45] + [0.0] * 99).strength.max()) > 15
    assert count_places(weigh([0.45] + [0.4] * 99).strength.max()) == 0
    assert count_places(weigh([0.45] + [NOT_COMPARED] * 99, hidden_mean=0.4).strength.max()) == 0


def test_duplicates_and_small_histories_do_not_weaken_a_match():
    assert count_places(weigh([0.45] * 100, repeats=range(1, 100)).strength.max()) > 8
    assert count_places(weigh([0.45, 0.45]).strength.max()) > 2


def test_a_turn_resembling_small_talk_recalls_only_strong_matches():
    def count(cosine, level):
        return count_places(weigh([cosine] + [0.0] * 99, small_talk_level=level).strength.max())

    assert (count(0.45, 0.0), count(0.45, 0.6), count(0.65, 0.6)) == (17, 0, 1)
    assert count(0.95, 0.6) > 100


def test_only_built_in_models_treat_some_scripts_as_unreadable():
    default = find_traits("all-MiniLM-L6-v2@0.1.0")
    assert [default.measure_readable(text) for text in ("Grüße 12", "你好", "abc 好", "🎉")] == [1, 0, 0.5, 1]
    assert find_traits("api:other").measure_readable("你好") == 1
