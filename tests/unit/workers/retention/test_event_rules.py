"""Sweeps under retention rules by event type, with a real sequencer and projector."""

import asyncio
import random
from collections import Counter
from unittest.mock import AsyncMock, Mock

import pytest

from mnemolog.domain.aggregates.maintenance import ExpireRecord
from mnemolog.domain.aggregates.named_session import AddEvent, AgentEvent, EventOwner
from mnemolog.domain.aggregates.session_commands import NamedEventChange, SessionTarget, UpdateEvents
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.times import DAY
from mnemolog.projections import retention_index
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.projections.views import keys
from mnemolog.workers.retention import runs
from tests.support.given import NOON
from tests.support.sample_commands import set_retention
from tests.support.sweeping import TENANT, Deployment

pytestmark = pytest.mark.unit
TYPES = ("tool", "tool.result", "payment.approved", "said", 'odd\t\n"type')


@pytest.fixture
def deployment():
    return Deployment()


def add_events(deployment, session, *types, at=None):
    events = [AgentEvent(session=session, agent="shop", type=kind, body={}) for kind in types]
    deployment.send(AddEvent(target=EventOwner(user="ann"), parts=events), at=at)


def make_retyping(deployment, session, sequence, kind):
    (row,) = asyncio.run(deployment.queries.named_sessions(TENANT, "ann", name=session, limit=1))
    change = NamedEventChange(named=True, sequence_id=sequence, type=kind)
    return UpdateEvents(target=SessionTarget(user="ann", space=row["space"], session=row["id"]), parts=(change,))


def list_events(deployment):
    page = asyncio.run(deployment.store.page(0, keys.index(keys.NAMED_EVENTS, TENANT)))
    return [(time, row["type"]) for time, _, row in page]


def list_types(deployment):
    return [kind for _, kind in list_events(deployment)]


def sweep_after(deployment, command):
    """Run a sweep, and apply `command` after the worker has read its first batch, but before that batch is decided."""
    waiting, propose = [command], deployment.propose

    async def overtake(envelopes):
        if waiting:
            slot = envelopes[0].slot if isinstance(command, UpdateEvents) else slot_of(TENANT)
            await propose([envelopes[0]._replace(id="racer", actor="client/sb", slot=slot, command=waiting.pop())])
        return await propose(envelopes)

    deployment.propose = overtake
    deployment.sweep(NOON + 8 * DAY, deployment.worker())


@pytest.mark.parametrize("seed", range(8))
def test_a_sweep_erases_exactly_what_the_rules_and_the_preview_say(deployment, monkeypatch, seed):
    monkeypatch.setattr(runs, "_TYPES_AT_ONCE", 2)
    dice, sizes = random.Random(seed), Counter()
    for nth in range(100):
        session = dice.choice("abc")
        add_events(deployment, session, dice.choice(TYPES), at=NOON + nth * DAY * 3 // 10)
        sizes[session] += 1
        if dice.random() < 0.2:
            deployment.send(make_retyping(deployment, session, dice.randrange(sizes[session]), dice.choice(TYPES)))

    default = dice.choice([None, 0, 10])
    changes = [(dice.choice(TYPES), dice.choice([None, 3, 20, "default"])) for _ in range(5)]
    for kind, days in changes:
        deployment.send(set_retention(event_days={kind: days}))
    deployment.send(set_retention(message_days=default))

    now, before = NOON + 31 * DAY, list_events(deployment)
    rules = {kind: days for kind, days in dict(changes).items() if days != "default"}
    days = dict.fromkeys(TYPES, default) | rules
    kept = [(time, kind) for time, kind in before if days[kind] is None or time >= now - days[kind] * DAY]
    expired = Counter(kind for _, kind in before) - Counter(kind for _, kind in kept)

    due = StoreRetentionIndex(deployment.store)
    assert asyncio.run(due.count_due_events(asyncio.run(due.policy(TENANT)), now, [])) == (expired, 0)
    assert asyncio.run(due.count_due_events(asyncio.run(due.policy(TENANT)), now, ["ann"])) == ({}, expired.total())
    assert deployment.preview(now).get((TENANT, "events"), 0) == expired.total()
    deployment.now = now
    report = asyncio.run(deployment.retention.sweep(now))
    assert list_events(deployment) == kept
    assert report.by_rule == {(TENANT, kind): count for kind, count in expired.items() if kind in rules}
    assert not report.refused


def test_an_event_that_gets_a_longer_kept_type_during_a_sweep_is_kept(deployment):
    add_events(deployment, "order", "payment.draft", "payment.draft")
    deployment.send(set_retention(message_days=7, event_days={"payment.approved": 2555}))
    sweep_after(deployment, make_retyping(deployment, "order", 1, "payment.approved"))
    assert list_types(deployment) == ["payment.approved"]


@pytest.mark.parametrize("rules", [{}, {"other": 1}])
def test_a_rule_that_is_set_during_a_sweep_applies_from_the_next_batch(deployment, rules):
    add_events(deployment, "trace", *["tool.result"] * 100)
    add_events(deployment, "order", "payment.approved")
    deployment.send(set_retention(message_days=7, event_days=rules))
    sweep_after(deployment, set_retention(event_days={"payment.approved": None}))
    assert list_types(deployment) == ["payment.approved"]


def test_a_sweep_sends_the_header_that_the_last_releases_sequencer_requires(deployment):
    add_events(deployment, "order", "payment.approved")
    deployment.send(set_retention(message_days=7))
    assert deployment.sweep(NOON + 8 * DAY) == {(TENANT, "events"): 1}
    assert [sent.types_checked for sent in deployment.sent if isinstance(sent.command, ExpireRecord)] == [True]


def test_a_session_needs_one_erasure_for_each_period_and_not_for_each_type(deployment):
    add_events(deployment, "run", *[f"step.{number}" for number in range(30)], "debug", "paid", "debug")
    deployment.send(set_retention(message_days=7, event_days={"debug": 1, "paid": None}))
    assert deployment.sweep(NOON + 8 * DAY) == {(TENANT, "events"): 32}
    assert sum(isinstance(envelope.command, ExpireRecord) for envelope in deployment.sent) == 2


def test_a_sweep_does_not_read_the_events_that_a_rule_keeps(deployment):
    add_events(deployment, "ledger", *["paid"] * 200)
    add_events(deployment, "trace", "debug")
    deployment.send(set_retention(message_days=7, event_days={"paid": 2555}))
    read_types, store = set(), deployment.store

    async def record(*arguments, **options):
        page = await store.page(*arguments, **options)
        read_types.update(row["type"] for _, _, row in page if "type" in row)
        return page

    deployment.store = Mock(wraps=store, page=record)
    assert deployment.sweep(NOON + 8 * DAY, deployment.worker()) == {(TENANT, "events"): 1}
    assert read_types == {"debug"}


def test_an_event_that_is_retyped_while_its_index_is_read_is_left_out(deployment, monkeypatch):
    add_events(deployment, "run", "tool", "said", "tool")
    stale_page = asyncio.run(deployment.store.page(0, keys.index(keys.NAMED_EVENTS, TENANT)))
    monkeypatch.setattr(retention_index, "merge_partitions", AsyncMock(side_effect=[stale_page, [], []]))

    cursor = runs.EventRuns(StoreRetentionIndex(deployment.store, 1), 0, TENANT, ["tool"])
    due = asyncio.run(cursor.read(NOON + DAY))
    assert [[record.sequence for record in run] for run in due] == [[0, 2]]
