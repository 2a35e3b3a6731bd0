"""Conditions on metadata: which match, which do not, and which are rejected."""

from __future__ import annotations

import math
from typing import Any

import pytest

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.condition_parser import parse
from mnemolog.projections.stores.matching import build_matches, fits
from mnemolog.projections.words.metadata import Metadata

pytestmark = pytest.mark.unit

SAID = {
    "topic": "ui",
    "score": 3,
    "share": 0.5,
    "seen": True,
    "nothing": None,
    "tags": ["red", "blue", 7],
    "source": {"app": "mail", "thread": {"id": 12}},
    "a.b": "dotted",
    "due": "2026-03-01T00:30:00+02:00",
    "range": {"gte": 5},
    "limit.lt": 2,
}


def evaluate_everywhere(where):
    """Evaluate a condition directly, as a list filter and as a search filter."""
    condition, stored = parse(where), canonical_json.text(SAID)
    listed = fits({"metadata": stored}, build_matches(condition))
    return {condition.holds(SAID), listed, bool(Metadata([stored]).match_condition(condition)[0])}


@pytest.mark.parametrize(
    "where",
    [
        {},
        {"topic": "ui"},
        {"topic": "ui", "score": 3.0},
        {"score": {"$gte": 3, "$lt": 4}},
        {"score": {"$gt": 2.5, "$lte": 3}},
        {"topic": {"$gt": "ua"}},
        {"topic": {"$in": ["ux", "ui"]}},
        {"topic": {"$ne": "ux"}},
        {"missing": {"$ne": "anything"}},
        {"missing": None},
        {"nothing": None},
        {"topic": {"$ne": None}},
        {"tags": "red"},
        {"tags.1": "blue"},
        {"limit": {"lt": 2}},
        {"tags": {"$gt": 6}},
        {"tags": {"$ne": "green"}},
        {"source.app": "mail"},
        {"source": {"app": "mail", "thread": {"id": {"$in": [12]}}}},
        {"source.thread": {"id": 12}},
        {"a.b": "dotted"},
        {"seen": True},
        {"$or": [{"topic": "ux"}, {"$and": [{"score": {"$eq": 3}}, {"seen": True}]}]},
        {"AND": [{"score": {"gte": 3}}, {"topic": {"in": ["ui"]}}, {"score": {"<": 4}}]},
        {"topic": {"$nin": ["ux"]}, "missing": {"$nin": [1]}},
        {"source.app": {"icontains": "AI"}},
        {"range": {"gte": 5}},
        {"due": "2026-02-28T22:30:00Z"},
        {"due": {"$lt": "2026-03-01", "$gte": "2026-02-28 22:30"}},
    ],
    ids=str,
)
def test_matching_conditions_are_true_in_every_evaluator(where: dict[str, Any]) -> None:
    assert evaluate_everywhere(where) == {True}


@pytest.mark.parametrize(
    "where",
    [
        {"topic": "UI"},
        {"topic": "ui", "score": 4},
        {"score": {"$gte": 3, "$lt": 3}},
        {"score": "3"},
        {"score": {"$gt": "2"}},
        {"topic": {"$gt": 0}},
        {"missing": {"$lt": 1}},
        {"missing": "x"},
        {"topic": {"$in": []}},
        {"topic": {"$ne": "ui"}},
        {"tags": {"$ne": "red"}},
        {"tags": "green"},
        {"seen": 1},
        {"$or": [{"topic": "ux"}, {"score": 4}]},
        {"$or": [{"topic": "ui"}], "score": 4},
        {"tags": {"$nin": ["green", 7]}},
        {"score": {"gt": 3}},
        {"source.app": {"$contains": "AI"}},
        {"range": {"gte": 4}},
        {"due": {"$gt": "2026-02-28T23:00:00Z"}},
        {"seen": {"$gte": 1}},
        {"score": True},
        {"source.app.name": "mail"},
        {"topic.ui": None, "topic": None},
    ],
    ids=str,
)
def test_non_matching_conditions_are_false_in_every_evaluator(where: dict[str, Any]) -> None:
    """Values of different types never match, and a missing key equals only null."""
    assert evaluate_everywhere(where) == {False}


def test_missing_metadata_is_treated_as_empty() -> None:
    assert parse({"topic": {"$ne": "ui"}}).holds(None)
    assert not parse({"topic": "ui"}).holds(None)


def _nested(levels: int) -> Any:
    asked: Any = 1
    for _ in range(levels):
        asked = {"deep": asked}
    return asked


@pytest.mark.parametrize(
    ("where", "named"),
    [
        (["topic"], "object"),
        ({"$or": []}, r"list.*\$or"),
        ({"$and": [{}]}, "empty"),
        ({"$not": {"a": 1}}, r"\$not"),
        ({"$or": [{"k": n} for n in range(51)] + ["never read"]}, "51 conditions"),
        ({"topic": {"$regex": "u"}}, r"'topic'.*\$regex.*\$gte"),
        ({"topic": {"a": {"$like": "u"}}}, r"'topic\.a'"),
        ({"topic": ["ui", "ux"]}, r"'topic'.*\$in"),
        ({"topic": {"$in": "ui"}}, "'topic'.*list"),
        ({"topic": {"$in": [{}]}}, "'topic'"),
        ({"topic": {}}, "'topic'.*empty"),
        ({"score": {"$gt": None}}, r"'score'.*\$gt"),
        ({"score": {"$lt": True}}, r"'score'.*\$lt"),
        ({"score": math.nan}, "'score'"),
        ({"score": "x" * 5_000}, "'score'"),
        ({"": 1}, "key"),
        ({3: 1}, "key"),
        ({f"k{n}": n for n in range(51)}, "51 conditions"),
        ({"k": {"$in": list(range(1_001))}}, "'k'"),
        (_nested(17), r"'deep\.deep.*levels"),
        (_nested(10_000), r"'deep\.deep.*levels"),
    ],
)
def test_guarantee_10_a_malformed_condition_is_rejected(where: Any, named: str) -> None:
    with pytest.raises(ValueError, match=named):
        parse(where)
