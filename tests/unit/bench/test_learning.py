"""The learning benchmark counts mistakes as well as successes."""

import pytest

from bench.learning.__main__ import measure_story
from bench.learning.stories import Piece, write_chat
from mnemolog import Memory
from tests.support import models

pytestmark = pytest.mark.unit


def test_the_learning_benchmark_counts_both_correct_and_false_memories(tmp_path):
    story = [
        Piece(write_chat("2025-01-01", "I live in Berlin."), ("Berlin",)),
        Piece(write_chat("2025-01-02", "I live in Lisbon."), ("Lisbon",), ends=("Berlin",)),
        Piece(write_chat("2025-01-03", "I live in hope."), ("cat",), false=("hope",)),
    ]
    with (
        models.serving() as model,
        Memory(tmp_path, model="hashing", extract_url=model.reset().url, extract_model="small") as memory,
    ):
        counts = measure_story(memory, "ann", story)
    assert (counts["facts"], counts["facts learned"], counts["changes"], counts["changes seen"]) == (3, 2, 1, 1)
    assert (counts["memories"], counts["memories false"], counts["true facts retired"]) == (3, 1, 1)
