"""Which people are listed while erasures start and finish."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence

import pytest

from mnemolog.domain.aggregates.memory import AddMemory, NewMemory, Owner
from mnemolog.domain.aggregates.person import HoldOf, HoldPerson, PersonIn
from mnemolog.domain.copies.person_copy import page
from mnemolog.domain.erasure.owner import EraseOwner
from mnemolog.domain.values.schema import Json
from mnemolog.projections.people import StorePeople
from mnemolog.workers.retention.eraser import proposals
from tests.support.exports import read_export
from tests.support.partitioned_queries import Deployment
from tests.support.sample_commands import create_session, create_space, execute

pytestmark = pytest.mark.unit


async def _erased(deployment: Deployment) -> None:
    """Finish all pending erasures."""
    for where, (sequencing, projector) in deployment.workers.items():
        while records := proposals(sequencing.state, secrets.token_bytes):
            await deployment.log.append(where, records)
            await sequencing.step()
            while await projector.step():
                pass


def test_guarantee_7_a_user_whose_erasure_finishes_during_the_query_is_not_listed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:

    async def main() -> list[str]:
        deployment = Deployment(1, ties=False)
        for invoker in ("ann", "bob"):
            target = Owner(agent="bot", invoker=invoker)
            await deployment.say(AddMemory(target=target, parts=(NewMemory(content="likes tea"),)))
        await deployment.say(EraseOwner(target=Owner(agent="bot", invoker="ann")))
        names = deployment.store.names

        async def slowly(partition: int, beginning: str, **page) -> Sequence[tuple[str, int]]:
            found = await names(partition, beginning, **page)
            await _erased(deployment)
            return found

        monkeypatch.setattr(deployment.store, "names", slowly)
        return [person.user for person in await StorePeople(deployment.store).people("acme", "", 10)]

    assert asyncio.run(main()) == ["bob"]


def test_an_export_shows_imported_dates_and_the_legal_hold() -> None:

    async def main() -> Json:
        deployment, ann = Deployment(1, ties=False), Owner(agent="bot", invoker="ann")
        at = "2024-05-01T08:00:00.000000Z"
        await deployment.say(AddMemory(target=ann, parts=(NewMemory(content="likes tea", created=at),)))
        await deployment.say(HoldPerson(target=PersonIn(user="ann", slot=0), parts=(HoldOf(reason="case 17"),)))
        return await read_export(deployment.store, "ann")

    copy = asyncio.run(main())
    (memory,) = copy["memories"]
    assert (memory["created"][:10], memory["imported"][:10]) == ("2024-05-01", "1970-01-01")
    assert copy["hold"].keys() == {"created"}
    assert "A legal hold keeps all of this" in page(copy)


def test_an_export_shows_all_due_extractions_that_share_a_timestamp(monkeypatch: pytest.MonkeyPatch) -> None:
    """The timers of many sessions can fire at once, and their index entries then fill more than a page."""
    monkeypatch.setattr("mnemolog.projections.person_export._MAX_PAGE_ROWS", 1)
    strategies = [{"type": "extract_memories", "trigger": {"ttl": 1}, "opts": {"softDelete": False}}]

    async def main() -> Json:
        deployment = Deployment(1, ties=True)
        await deployment.say(create_space("ann"))
        for _ in range(5):
            await deployment.say(create_session(deployment.ids["space"][0], "ann", lifecycle_strategies=strategies))
        deployment.now += 5_000_000
        for session in set(deployment.ids["session"]):
            deployment.log._partitions[0].last_time = 0  # Kafka gives all commands of a batch one timestamp.
            await deployment.say(execute(session, "extract_memories", deployment.now))
        return await read_export(deployment.store, "ann")

    assert [session["extraction"] for session in asyncio.run(main())["sessions"]] == ["due"] * 5
