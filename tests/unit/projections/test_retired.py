"""Lists and counts are the same before and after the retention worker has retired what has expired."""

import asyncio
import random

import pytest

from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.values.times import DAY, to_text
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.projections.retired import SelectedMemories
from tests.support import sample_commands
from tests.support.exports import read_export
from tests.support.given import NOON
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


def test_lists_do_not_depend_on_when_the_retention_worker_runs():
    line, dice, made = Pipeline(4), random.Random(0), []
    for _ in range(30):
        user, days, removed = dice.choice("ab"), dice.choice([None, 1, 3]), dice.random() < 0.3
        identifier = line.say(sample_commands.add_memory(invoker=user, expires=days and to_text(NOON + days * DAY)))
        if removed:
            line.say(sample_commands.retire_memory(identifier))
        made.append((identifier, user, removed or days == 1))
    line.now, due = NOON + 2 * DAY, StoreRetentionIndex(line.store, 4)

    async def check():
        for wanted in (Filter(invoker=user, retired=one) for user in (None, "a") for one in (False, True, None)):
            expected = [
                one for one, user, gone in made if wanted.invoker in {None, user} and wanted.retired in {None, gone}
            ]
            selected = SelectedMemories(line.store, 4, "acme", wanted, line.now)
            assert [row["id"] for skip in range(0, 32, 4) for row in await selected.page(skip, 4, None)] == expected
            assert await selected.count() == len(expected)
        exported = [row for user in "ab" for row in (await read_export(line.store, user, 4))["memories"]]
        assert len(exported) == await due.count_older("acme", "memories", line.now) == len(made)
        return [timer for one in range(4) for timer in await due.timers(one, "expiry", line.now, 0, 99)]

    line.project()
    line.say(*(sample_commands.retire_expired(timer.id, line.now) for timer in asyncio.run(check())))
    line.project()
    assert asyncio.run(check()) == []
