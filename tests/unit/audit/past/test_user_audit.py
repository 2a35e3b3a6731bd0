"""A user's audit contains the same data as their export, and no other user's data."""

import asyncio
import os
import re
import tracemalloc
from dataclasses import replace

import pytest

from mnemolog.audit import verifier
from mnemolog.audit.past.rereading import Rereader
from mnemolog.audit.past.state_at import Moment, ReplayPlan
from mnemolog.audit.past.user_audit import replay_user
from mnemolog.audit.past.user_facts import UserFacts
from mnemolog.audit.transfer.export import ExportManifest
from mnemolog.audit.transfer.user_export import export_user
from mnemolog.domain.aggregates.access import hash_user
from mnemolog.domain.ports.audit import AuditQuestion
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.times import to_text
from mnemolog.projections.person_records import RecordFinder
from mnemolog.projections.projector import project
from mnemolog.service.audit.replay import Replay, encode_replay, find_user_slots
from mnemolog.service.streamed import Streamed
from mnemolog.workers.retention import eraser
from tests.support import sample_commands as commands
from tests.support.audit.routes import audits_of, got, served
from tests.support.exports import read_export
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory, add_message, append_events, create_session, create_space, event

pytestmark = pytest.mark.unit
LATER = "2100-01-01"


class Shop(Pipeline):
    """Test data of every kind for Ann, mixed with other users' data. Each text starts with `w-`."""

    def __init__(self, partitions=4):
        super().__init__(partitions)
        self.memory = self.say(add_memory("w-memory"))
        self.say(add_message("w-chat"), add_message("w-billing", agent="billing"))
        self.say(add_memory("w-bob", invoker="bob", agent="ann"), add_memory("w-shared", invoker=SHARED))
        self.say(add_memory("w-tenant"), tenant="bolt")

        own_space = self.say(create_space("ann", description="w-space"))
        self.say(create_session(own_space, "ann", description="w-hosted"))

        self.space = self.say(create_space(description="w-shop"))
        session = self.say(create_session(self.space, participants=["ann"], description="w-session"))
        self.say(append_events(self.space, session, event("w-asked", by="ann"), event("w-reply", kind="agent")))

        self.foreign = self.say(create_session(self.space, participants=["bob"], description="w-foreign"))
        guest, namesake = event("w-guest", kind="human", by="ann"), event("w-namesake", kind="agent", by="ann")
        forged = event("w-forged", kind="human", by=SHARED)
        self.say(append_events(self.space, self.foreign, guest, namesake, forged, event("w-host", by="bob")))

        self.say(commands.create_token("w-other", user="bob"))
        self.say(commands.create_token("w-token", user=None, user_sha256=hash_user("w-token", "ann")))


def find_words(document):
    return set(re.findall(r"\bw-([a-z]+)", str(document)))


def replay(line, user="ann", as_of=LATER):
    return asyncio.run(audits_of(line).state(AuditQuestion("acme", invoker=user), as_of))


def replay_by_views(line, user="ann", as_of=LATER):
    """Return what `Memory.replay` would."""
    line.project()
    slots = asyncio.run(find_user_slots(RecordFinder(line.store, line.partitions), "acme", user))
    reading = asyncio.run(audits_of(line).replay("acme", user, Moment.parse(as_of), slots))
    return asyncio.run(Streamed(Replay, encode_replay(reading, user, 0)).parse())


def find_content(state):
    return find_words([row for row in state["rows"] if row["kind"] in {"memory", "message", "event"}])


def show(line, user="ann"):
    return asyncio.run(audits_of(line).history(AuditQuestion("acme", invoker=user)))


def export(line, folder, user="ann"):
    manifest = ExportManifest(LATER, {"tenant": "acme", "invoker": user})
    asyncio.run(export_user(line.log, line.partitions, folder, manifest))
    verifier.check_export(folder, [])
    return (folder / "facts.jsonl").read_text()


def read_own_copy(line, user="ann"):
    line.project()
    return find_words(asyncio.run(read_export(line.store, user, line.partitions)))


@pytest.mark.parametrize(("user", "count"), [("ann", 10), ("bob", 7), ("u1", 9), (SHARED, 1), ("nobody", 0)])
def test_each_audit_contains_the_same_texts_as_the_users_export(user, count, tmp_path, monkeypatch):
    monkeypatch.setattr("mnemolog.audit.fact_index._PAGE_ROWS", 2)
    shop = Shop()
    without_views = replay(shop, user)
    expected = read_own_copy(shop, user)

    assert len(expected) == count
    assert replay(shop, user) == without_views
    assert find_words(replay_by_views(shop, user)) == find_content(without_views)
    for answer in (without_views, show(shop, user), export(shop, tmp_path, user)):
        assert find_words(answer) == expected


def test_a_replay_equals_the_export_made_at_that_time():
    shop = Shop()
    to_bob = commands.change(0, "w-taken", emitter={"type": "user", "id": "bob"})
    to_ann = commands.change(3, "w-given", emitter={"type": "human", "id": "ann"})
    copies = {}
    for command in (
        commands.update_memory(shop.memory, content="w-changed"),
        commands.update_events(shop.space, shop.foreign, to_bob, to_ann),
        commands.revoke_token("w-token"),
        commands.delete_session(shop.space, shop.foreign),
        commands.delete_space(shop.space),
    ):
        shop.say(command)
        copies[to_text(shop.now + 500)] = read_own_copy(shop)

    assert {time: find_words(replay(shop, as_of=time)) for time in copies} == copies
    for time in copies:
        assert find_words(replay_by_views(shop, as_of=time)) == find_content(replay(shop, as_of=time))

    entries = show(shop)["entries"]
    assert "taken" not in find_words(entries)
    assert entries == sorted(entries, key=lambda entry: entry["time"])


@pytest.mark.parametrize(
    ("erase", "gone"),
    [
        (lambda shop: commands.delete_memory(shop.memory), {"memory"}),
        (lambda _: commands.erase_owner(), {"memory", "chat"}),
        (lambda _: commands.delete_conversation(), {"chat"}),
        (lambda shop: commands.erase("session", shop.foreign), {"guest"}),
        (lambda shop: commands.erase("space", shop.space), {"session", "asked", "reply", "guest"}),
    ],
)
def test_guarantee_7_a_user_audit_hides_data_that_is_being_erased(erase, gone, tmp_path):
    shop = Shop()
    before, expected = to_text(shop.now + 500), read_own_copy(shop) - gone
    shop.say(erase(shop))
    for answer in (replay(shop, as_of=before), show(shop), export(shop, tmp_path)):
        assert find_words(answer) == expected
    assert not find_words(replay_by_views(shop, as_of=before)) & gone


def test_every_event_is_listed_as_erased_at_each_step_of_its_erasure():
    line = Pipeline()
    line.say(*(commands.add_event(session, "ann") for session in ("order", "order", "refund")))
    space = line.facts()[0].headers["ce_subject"]
    before = to_text(line.now + 500)
    line.say(commands.hide("space", space), commands.erase("space", space))
    (sequencer,) = line.sequencings

    counts = []
    while proposals := eraser.proposals(sequencer.state, os.urandom, facts=1):
        past = replay_by_views(line, as_of=before)
        counts.append((len(past.events), len(past.erased)))
        asyncio.run(line.log.append(0, proposals))
        asyncio.run(sequencer.step())
    assert len(counts) > 2
    assert set(counts) == {(0, 3)}


def test_a_replay_finds_an_event_that_was_reassigned_to_another_user():
    shop = Shop()
    shop.say(append_events(shop.space, shop.foreign, event("w-visit", kind="human", by="cy")))
    before = to_text(shop.now + 500)
    assert find_words(replay_by_views(shop, "cy", before)) == {"visit"}

    to_bob = commands.change(4, "w-taken", emitter={"type": "user", "id": "bob"})
    shop.say(commands.update_events(shop.space, shop.foreign, to_bob))
    assert find_words(replay(shop, "cy", before)) == {"visit"}
    assert find_words(replay_by_views(shop, "cy", before)) == {"visit"}


def test_a_replay_only_asks_the_partitions_of_the_users_slots(monkeypatch):
    line = Pipeline(16)
    for user in ("ann", *map(str, range(40))):
        line.say(add_memory(f"w-{user}", invoker=user))
    line.project()
    asked, find_end = set(), line.log.end

    async def note_end(partition):
        asked.add(partition)
        return await find_end(partition)

    monkeypatch.setattr(line, "project", lambda: None)
    monkeypatch.setattr(line.log, "end", note_end)
    assert [entry.text for entry in replay_by_views(line).memories] == ["w-ann"]
    # Besides the slot of her memory, a replay reads those of the default agent and of named sessions.
    assert 1 <= len(asked) <= 3


def test_guarantee_7_a_replay_hides_data_that_is_erased_between_its_two_passes():
    shop = Shop(1)
    user = UserFacts("acme", "ann")
    asyncio.run(user.find_streams(shop.log, [0]))
    asyncio.run(user.find_parents_and_orphans(shop.log, [0]))
    shop.say(commands.erase_owner())
    assert find_words(asyncio.run(replay_user(shop.log, user, ReplayPlan(1, Moment(), project))).rows) == read_own_copy(
        shop
    )


def test_the_audit_routes_list_an_erased_memory_with_or_without_an_agent_filter():
    shop = Shop()
    others = shop.say(add_memory(invoker="bob"))
    before = to_text(shop.now + 500)
    shop.say(commands.delete_memory(shop.memory), commands.delete_memory(others))
    server = served(shop)

    (erased,) = got(server, "state", user="ann", as_of=before)["erased"]
    assert [erased] == got(server, "state", user="ann", agent="bot", as_of=before)["erased"]
    assert got(server, "history", user="ann")["unknownStreams"] == 1
    assert server.sap("GET", "/audit/history?user=ann&stream=x").status_code == 400
    assert server.sap("GET", "/audit/state?user=ann&as_of=0:1").status_code == 400
    assert served(shop, roles=()).sap("GET", "/audit/history?user=ann").status_code == 403


def test_guarantee_7_an_export_omits_data_that_is_erased_while_it_runs(tmp_path, monkeypatch):
    shop = Shop(1)
    expected = read_own_copy(shop) - {"memory", "chat", "session", "asked", "reply", "guest"}
    erasures = [commands.erase_owner(), commands.erase("space", shop.space)]
    read = Rereader.read

    async def erase_and_read(*arguments):
        while erasures:
            await asyncio.to_thread(shop.say, erasures.pop())
        return await read(*arguments)

    monkeypatch.setattr(Rereader, "read", erase_and_read)
    assert find_words(export(shop, tmp_path)) == expected


def test_an_altered_fact_is_not_exported(tmp_path, monkeypatch):
    shop = Shop(1)
    read = shop.log.facts

    async def alter(*arguments):
        records = await read(*arguments)
        return [replace(record, value=record.value.replace(b"w-chat", b"w-lies")) for record in records]

    monkeypatch.setattr(shop.log, "facts", alter)
    with pytest.raises(Corrupt, match="breaks at version 0"):
        export(shop, tmp_path)


def test_audit_memory_usage_does_not_grow_with_other_users_data(tmp_path, monkeypatch):
    """The other users have memories, erasures, and sessions in the same space."""
    monkeypatch.setattr("mnemolog.audit.log_reader._PAGE_FACTS", 10)
    shop = Shop(1)

    def measure_peak():
        tracemalloc.start()
        try:
            replay(shop)
            show(shop)
            export(shop, tmp_path)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    measure_peak()  # fills the caches
    alone = measure_peak()
    for number in range(150):
        shop.say(add_memory(invoker=f"{number}"), create_session(shop.space, participants=[f"{number}"]))
        shop.say(commands.delete_memory(shop.say(add_memory(invoker=f"{number}"))))
    assert measure_peak() < 1.5 * alone
