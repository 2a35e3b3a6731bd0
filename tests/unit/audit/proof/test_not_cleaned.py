"""Erased values that are still in the log's files are counted, and the age of the oldest is reported."""

from __future__ import annotations

import asyncio

import pytest

from mnemolog.audit.proof.erasure_receipt import NotCleaned, find_uncleaned
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory, delete_memory, update_memory

pytestmark = pytest.mark.unit


def test_erased_values_are_counted_until_compaction_removes_them() -> None:
    line = Pipeline(1)
    assert asyncio.run(find_uncleaned(line.log, 0)) == NotCleaned(0, None)
    first, second, stays = (line.say(add_memory(text)) for text in ("a", "b", "c"))
    line.say(update_memory(first, content="d"))
    assert asyncio.run(find_uncleaned(line.log, 0)).values == 0
    line.say(delete_memory(first))
    since = line.now
    line.say(delete_memory(second))
    assert asyncio.run(find_uncleaned(line.log, 0)) == NotCleaned(3, since)
    line.log.compact(0)
    assert asyncio.run(find_uncleaned(line.log, 0)) == NotCleaned(0, None)
    line.say(delete_memory(stays))
    assert asyncio.run(find_uncleaned(line.log, 0)) == NotCleaned(1, line.now)
