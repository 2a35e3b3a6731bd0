"""One tenant's costly conditions do not hold up another tenant, on any call that takes `where`."""

import asyncio
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from mnemolog.domain.values.conditions import Comparison
from mnemolog.projections import scans
from mnemolog.service.context import Context, Principal
from mnemolog.service.where import parse_where

pytestmark = pytest.mark.unit

LARGE = {"costly": 1, "light": 1, "padding": "x" * 100_000}
SCANS = {
    "events.page": ("body.", {}),
    "events.count": ("body.", {}),
    "memories.page": ("", {}),
    "memories.count": ("", {}),
    "memories.search": ("", {"query": "tea", "mode": "words"}),
    "recall.context": ("", {"query": "Does Ann like tea?"}),
    "erasure_plans.preview": ("", {}),
}


@pytest.mark.parametrize("operation", SCANS)
def test_another_tenant_is_served_while_costly_scans_run(parts, operation, monkeypatch):
    prefix, arguments = SCANS[operation]
    busy, other = uuid.uuid4().hex, uuid.uuid4().hex
    release, running, select = threading.Event(), [], Comparison.select

    def select_slowly(comparison, document):
        if comparison.key.endswith("costly"):
            running.append(threading.current_thread())
            assert threading.current_thread() is not threading.main_thread()
            assert release.wait(60)
        return select(comparison, document)

    def call(tenant, name, **fields):
        context = Context(Principal(tenant, "token/x", None, frozenset(["program"])))
        return parts.services.call(context, name, {"user": "ann", **fields})

    async def play():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2))
        for tenant in (busy, other):
            await call(tenant, "events.add", session="run", type="result", body=LARGE)
            await call(tenant, "memories.add", text="Ann likes tea.", metadata=LARGE)

        monkeypatch.setattr(Comparison, "select", select_slowly)
        costly = asyncio.gather(*(call(busy, operation, where={f"{prefix}costly": 1}, **arguments) for _ in range(8)))
        try:
            async with asyncio.timeout(30):
                while not running:  # noqa: ASYNC110 -- another thread fills the list
                    await asyncio.sleep(0.001)
                await call(other, operation, where={f"{prefix}light": 1}, **arguments)
                assert (await call(other, "people.export")).memories
            assert len(running) == 1
        finally:
            release.set()
            await costly

    asyncio.run(play())


def test_a_cancelled_scan_keeps_its_turn_until_its_thread_has_ended():
    where, release, steps = parse_where("acme", {"a": 1}), threading.Event(), []

    async def play():
        first = asyncio.create_task(scans.evaluate(where, 1 << 20, lambda: steps.append(release.wait(60))))
        second = asyncio.create_task(scans.evaluate(where, 1 << 20, lambda: steps.append("second")))
        await asyncio.sleep(0)
        first.cancel()
        assert not (await asyncio.wait([first, second], timeout=0.05))[0]
        release.set()
        await second
        assert first.cancelled()

    asyncio.run(play())
    assert steps == [True, "second"]


@pytest.mark.parametrize(
    ("where", "passing"), [(None, [True, True]), ({"a": 1}, [True, False]), ({"a": {"$ne": 1}}, [False, True])], ids=str
)
def test_a_row_that_has_vanished_meets_no_condition(where, passing):
    rows = [{"metadata": '{"a":1}'}, {"metadata": "{}"}, None]
    assert asyncio.run(scans.check_metadata(parse_where("acme", where), rows)) == [*passing, False]
