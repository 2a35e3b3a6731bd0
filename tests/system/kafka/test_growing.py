"""Moving from a folder to Kafka, changing the partition count, and reapplying erasures after a restore."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path

import pytest

from mnemolog import SessionEvent
from mnemolog.cli.main import main
from mnemolog.domain.aggregates.person import ClosePerson, HoldOf, HoldPerson, PersonIn, PersonNote, Things
from mnemolog.domain.values.ids import slot_in, slot_of
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.streams import own_id
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.audit.verdicts import assert_audit_passed
from tests.support.brokers import Kafka
from tests.support.redis_servers import shared_redis
from tests.support.sample_commands import add_memory, delete_memory, erase, put_memory, retire_memory
from tests.support.system.audited_history import lived, projected, use
from tests.support.system.gateways import Workers
from tests.support.system.sequencers import Sequencers

pytestmark = pytest.mark.system


def ran(capsys: pytest.CaptureFixture[str], *arguments: str) -> str:
    """Run a command that must succeed, and return its output."""
    code = main(arguments)
    said = capsys.readouterr()
    assert code == 0, said
    return said.out


def heads(folder: Path) -> dict[str, dict[str, object]]:
    """Return the heads of an export."""
    manifest = json.loads((folder / "manifest.json").read_bytes())
    assert isinstance(manifest["heads"], dict)
    return manifest["heads"]


async def tell(cluster: Cluster, folder: Path, text: str) -> str:
    """Add one more memory, and return its id."""
    folder.mkdir()  # noqa: ASYNC240 -- blocking is harmless in a test
    async with Sequencers(cluster, folder) as sequencers:
        outcome = await sequencers.tell(add_memory(text))
        assert isinstance(outcome.result, Accepted)
        return outcome.result.facts[0].subject


def test_a_log_is_unchanged_after_moving_to_more_and_to_fewer_partitions(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The log moves from a folder to 4, 8 and 4 partitions, accepting new commands along the way."""
    monkeypatch.chdir(tmp_path)
    first, second = kafka.topics(2), kafka.topics(4)
    use(monkeypatch, first)
    asyncio.run(lived(first, tmp_path / "state", owners=30))
    ran(capsys, "audit", "export", "first")
    monkeypatch.setenv("MNEMOLOG_RUNTIME", "embedded")
    ran(capsys, "audit", "import", "first", "--data", "data")
    ran(capsys, "clients", "create", "--tenant", "acme", "--data", "data")
    ran(capsys, "audit", "export", "grown", "--data", "data")

    use(monkeypatch, second)
    ran(capsys, "audit", "import", "grown")
    asyncio.run(tell(second, tmp_path / "state-2", "said on four partitions"))
    ran(capsys, "audit", "export", "four")
    more, back = f"{second.prefix}more.", f"{second.prefix}back."
    move = ("topics", "repartition", "--to-partitions", "8", "--to-prefix", more)
    assert "heads of all slots are equal" in ran(capsys, *move)
    assert "heads of all slots are equal" in ran(capsys, *move), "said again, it finds all there"
    third = Cluster(second.servers, 8, more)
    use(monkeypatch, third)
    ran(capsys, "audit", "export", "eight")
    assert (tmp_path / "eight" / "facts.jsonl").read_bytes() == (tmp_path / "four" / "facts.jsonl").read_bytes()
    assert heads(tmp_path / "eight") == heads(tmp_path / "four")
    asyncio.run(tell(third, tmp_path / "state-3", "said on eight partitions"))
    asyncio.run(projected(third))
    assert_audit_passed(ran(capsys, "audit", "verify"))

    ran(capsys, "topics", "repartition", "--to-partitions", "4", "--to-prefix", back)
    fourth = Cluster(second.servers, 4, back)
    use(monkeypatch, fourth)
    ran(capsys, "audit", "export", "back")
    asyncio.run(tell(fourth, tmp_path / "state-4", "said after all"))
    asyncio.run(projected(fourth))
    assert_audit_passed(ran(capsys, "audit", "verify"))
    assert len(heads(tmp_path / "back")) >= len(heads(tmp_path / "eight"))


def test_guarantee_1_reused_names_continue_their_numbers_after_repartitioning(kafka, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    old = kafka.topics(1)
    new = Cluster(old.servers, 2, f"{old.prefix}more.")
    use(monkeypatch, old)

    async def use_names(cluster):
        """Open and delete a session and a keyed memory, and return their numbers."""
        folder = tmp_path / cluster.prefix
        folder.mkdir()
        async with Sequencers(cluster, folder) as sequencers:
            opening = SessionEvent(user="ann", session="cart", type="seen", expected=0).make_command()
            (event,) = (await sequencers.tell(opening)).result.facts
            (memory,) = (await sequencers.tell(put_memory("home", expected=0))).result.facts
            for kind, fact in (("session", event), ("memory", memory)):
                assert isinstance((await sequencers.tell(erase(kind, own_id(fact.stream)))).result, Accepted)
        return event.sequence, memory.memory_version

    assert asyncio.run(use_names(old)) == (0, 1)
    ran(capsys, "topics", "repartition", "--to-partitions", "2", "--to-prefix", new.prefix)
    assert asyncio.run(use_names(new)) == (1, 3)


def test_guarantee_7_erasures_are_reapplied_to_an_older_export_on_kafka(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Data erased after the export is erased again from the current erasure list."""
    monkeypatch.chdir(tmp_path)
    first, second = kafka.topics(2), kafka.topics(4)
    use(monkeypatch, first)

    async def story() -> None:
        (tmp_path / "state").mkdir()
        async with Sequencers(first, tmp_path / "state") as sequencers:
            for number in range(6):
                outcome = await sequencers.tell(add_memory(f"secret {number}", invoker=f"i{number}"))
                assert isinstance(outcome.result, Accepted)
                ids.append(outcome.result.facts[0].subject)
            await asyncio.to_thread(ran, capsys, "audit", "export", "before")
            for identifier in ids[:3]:
                await sequencers.tell(delete_memory(identifier))
            await sequencers.tell(retire_memory(ids[3]))
            await sequencers.tell(HoldPerson(target=PersonIn(user="i4", slot=slot_in(ids[4])), parts=(HoldOf(),)))

    ids: list[str] = []
    asyncio.run(story())
    assert ran(capsys, "erasures", "list", "list").startswith("5 decisions")
    use(monkeypatch, second)
    ran(capsys, "audit", "import", "before")
    with Workers(second, shared_redis()):
        counts, _, on_hold = ran(capsys, "erasures", "apply", "list").partition("users under a legal hold: ")
        assert re.findall(r"\d+", counts) == ["3", "1", "1"], "erased, held, retired"
        assert on_hold.startswith("1;")
        assert ran(capsys, "erasures", "apply", "list").startswith("0 restored items erased again\nusers under")
        assert_audit_passed(ran(capsys, "audit", "verify"))
    ran(capsys, "audit", "export", "after")
    text = (tmp_path / "after" / "facts.jsonl").read_text()
    assert [f"secret {number}" in text for number in range(6)] == [False] * 3 + [True] * 3
    facts = [json.loads(line) for line in text.splitlines()]
    assert [fact["headers"]["ce_subject"] for fact in facts if "retired" in fact["headers"]["ce_type"]] == [ids[3]]
    holds = [json.loads(fact["value"])["body"] for fact in facts if "person-held" in fact["headers"]["ce_type"]]
    assert {hold["user"] for hold in holds} == {"i4"}
    ran(capsys, "erasures", "list", "list")  # the restored log can extend the same erasure list
    use(monkeypatch, kafka.topics(1))
    assert main(["erasures", "list", "list"]) == 1
    assert "another log" in capsys.readouterr().err


def test_repartition_preserves_legal_holds_and_lists_the_old_topics(kafka, tmp_path, monkeypatch, capsys):
    """The hold protects new agents' data in every partition, even with only sequencers running."""
    monkeypatch.chdir(tmp_path)
    old = kafka.topics(1)
    new = Cluster(old.servers, 4, f"{old.prefix}more.")
    use(monkeypatch, old)

    async def place_holds():
        async with Sequencers(old, tmp_path / "old") as sequencers:
            for user in ("held", "released"):
                hold = HoldPerson(target=PersonIn(user=user, slot=slot_of("acme")), parts=(HoldOf(),))
                note = (await sequencers.tell(hold)).result.facts[0].subject
            await sequencers.tell(ClosePerson(target=PersonNote(id=note), parts=(Things(),)))

    async def try_deletions():
        results = set()
        async with Sequencers(new, tmp_path / "new") as sequencers:
            for partition in range(4):
                await sequencers.drain(partition)
            for user in ("held", "released"):
                for agent in {slot_of("acme", str(n), user) % 4: str(n) for n in range(50)}.values():
                    added = await sequencers.tell(add_memory("text", agent=agent, invoker=user))
                    deleted = await sequencers.tell(delete_memory(added.result.facts[0].subject))
                    results.add((user, isinstance(deleted.result, Accepted)))
        return results

    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    asyncio.run(place_holds())
    for _ in range(2):
        printed = ran(capsys, "topics", "repartition", "--to-partitions", "4", "--to-prefix", new.prefix)
        assert "legal holds carried over: 1\n" in printed
        assert f"{old.prefix}memory.facts" in printed
        assert f"{old.prefix}mnemolog:*" in printed

    assert asyncio.run(try_deletions()) == {("held", False), ("released", True)}
    use(monkeypatch, new)
    asyncio.run(projected(new))
    assert_audit_passed(ran(capsys, "audit", "verify"))
