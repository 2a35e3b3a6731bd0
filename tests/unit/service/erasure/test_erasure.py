"""User and tenant erasures on real sequencers and views, checked against the bytes of the compacted log."""

import asyncio

import pytest

from mnemolog.domain.aggregates.person import Extent
from mnemolog.domain.ports.usage import UsageFilter, UsageRecord, UsageScope
from mnemolog.domain.values.ids import make_id
from mnemolog.service.bus import propose_each
from mnemolog.service.erasure.use_cases import ErasureRequest
from mnemolog.service.errors import ServiceError
from mnemolog.workers.retention.eraser import proposals
from tests.support import sample_commands
from tests.support.doubles.usage import MemoryUsage
from tests.support.erasure.services import make_context, make_services
from tests.support.given import NOON
from tests.support.town import Town

pytestmark = pytest.mark.unit


class Office(Town):
    def __init__(self):
        super().__init__()
        self.usage = MemoryUsage()
        self.services = make_services(propose_each(self.submit), self.log, self.store, 2, usage=self.usage)

    def call(self, operation, key=None, caller=None, **arguments):
        self.project()
        return asyncio.run(self.services.call(make_context(key, caller), operation, arguments))

    def searched(self, user, text):
        scope, key = UsageScope("bot", user), make_id(NOON, 0, user.encode(), 0)
        asyncio.run(
            self.usage.write([UsageRecord(key, "acme", "client/a", "search", scope, NOON, NOON, 1, 1, (text,))])
        )

    def count_commands(self):
        return sum(asyncio.run(self.command_ends()))

    def run_eraser(self):
        for partition, sequencing in enumerate(self.sequencings):
            while proposed := proposals(sequencing.state, bytes):
                asyncio.run(self.log.append(partition, proposed))
                asyncio.run(sequencing.step())
        self.project()

    def read_log(self, tenant="acme"):
        self.run_eraser()
        for partition in range(2):
            self.log.compact(partition)
        return "".join(f.value.decode() for at in range(2) for f in self.facts(at) if f.headers.get("tenant") == tenant)


@pytest.fixture
def office():
    return Office()


def test_guarantee_7_a_persons_erasure_skips_the_grace_period_of_their_deleted_data(office):
    space = office.say(sample_commands.create_space("ann", description="SECRET space"))
    office.say(
        sample_commands.create_session(space, "ann", description="SECRET inside"),
        sample_commands.delete_space(space, "ann"),
    )
    for session in (office.with_her, office.spoke, office.without):
        said = sample_commands.event("SECRET", kind="expert", by="ann")
        office.say(sample_commands.append_events(office.support, session, said, user="support"))
    office.say(sample_commands.delete_event(office.support, office.without, 0, user="support"))
    office.say(
        *(
            sample_commands.delete_session(office.support, one, user="support")
            for one in (office.with_her, office.spoke)
        )
    )
    assert office.read_log().count("SECRET") == 5
    assert office.call("people.erase", user="ann").done
    assert "SECRET" not in office.read_log()
    assert '"id":"bob"' in office.read_log()


def test_guarantee_7_an_erasure_delayed_by_a_hold_is_reported_and_keeps_its_cutoff(office):
    office.say(sample_commands.create_session(office.own, "ann", participants=["bob"]))
    office.call("people.hold", user="bob")
    assert office.call("people.preview", user="ann").held == ["bob"]
    first = office.call("people.erase", "k", user="ann")
    assert (first.done, first.held, first.left.spaces, first.left.events) == (False, ["bob"], 1, 1)
    assert (first.erased.agents, first.erased.spaces) == (4, 0)
    office.now -= 3_600_000_000
    office.say(
        sample_commands.add_memory("BACK", agent="planner"), sample_commands.create_space("ann", description="BACK")
    )
    assert office.call("people.erase", "k", user="ann") == first
    asyncio.run(office.services.ports.people.resume())
    before = office.count_commands()
    asyncio.run(office.services.ports.people.resume())
    assert office.count_commands() == before
    assert "diary" in office.read_log()
    office.call("people.release", user="bob")
    assert (office.read_log().count("diary"), office.read_log().count("BACK")) == (0, 2)
    assert office.call("people.erase", "k", user="ann").done


def test_guarantee_7_reusing_an_idempotency_key_for_another_user_erases_that_user_too(office):
    assert office.call("people.erase", "k", user="ann").id != office.call("people.erase", "k", user="bob").id
    assert "likes tea" not in office.read_log()


def test_guarantee_3_retries_of_a_hold_and_its_release_undo_no_later_call(office):
    def count_copies():
        return len(asyncio.run(office.services.ports.people.holds.find("acme", "ann")))

    assert office.call("people.hold", "first", user="ann") == office.call("people.hold", "first", user="ann")
    copies = count_copies()
    for _ in range(2):
        office.call("people.release", "release", user="ann")
    with pytest.raises(ServiceError, match="has been released"):
        office.call("people.hold", "first", user="ann")
    assert count_copies() == 0

    office.call("people.hold", "second", user="ann")
    office.call("people.release", "release", user="ann")
    assert count_copies() == copies > 1


def test_similar_names_are_shown_only_to_permitted_callers_and_never_erased(office):
    similar = ["Ann", "ann_1", "memories.ann", "users/ann/notes"]
    office.say(*(sample_commands.add_memory("OTHER", invoker=name) for name in (*similar, "anna", "joann")))
    office.say(sample_commands.add_memory("foreign", invoker="x.ann"), tenant="bolt")
    assert "memories.ann" not in office.call("people.export", user="ann").model_dump_json()
    for operation in ("people.preview", "people.erase"):
        assert office.call(operation, user="ann").similar == similar
    assert office.read_log().count("OTHER") == 6
    with pytest.raises(ServiceError, match=r"memories\.ann"):
        office.call("people.erase", user="ann")
    with pytest.raises(ServiceError, match=r"about this user$"):
        office.call("people.preview", user="a.n")


def test_guarantee_7_a_user_who_has_only_searched_can_be_exported_and_erased(office):
    office.searched("cy", "my illness")
    office.searched("bob", "tea")
    assert [one["texts"] for one in office.call("people.export", user="cy").searches] == [["my illness"]]
    assert office.call("people.erase", user="cy").done


def test_guarantee_7_erasing_a_tenant_keeps_held_data_and_reports_the_hold(office):
    office.say(sample_commands.add_memory("of zoe", invoker="zoe"))
    office.say(sample_commands.delete_session(office.support, office.with_her, user="support"))
    office.searched("ann", "my illness")
    office.call("people.hold", user="bob")
    first = office.call("erasures.erase", kind="tenant")
    assert (first.done, first.reason, first.held) == (False, "hold", ["bob"])
    assert (first.owners, first.spaces, first.hidden_before, first.left.agents, first.left.spaces) == (5, 1, 1, 1, 1)
    assert [text for text in ("knows ann", "diary", "zoe", "tea") if text in office.read_log()] == ["tea"]
    before = office.count_commands()
    assert office.call("erasures.erase", kind="tenant").reason == "hold"
    assert office.count_commands() == before + 2  # The request is recorded and closed, and nothing else is tried.
    office.call("people.release", user="bob")
    assert office.call("erasures.erase", kind="tenant").done
    assert "bob" not in office.read_log()
    assert "of another tenant" in office.read_log("bolt")
    (read,) = asyncio.run(office.usage.records(UsageFilter("acme")))
    assert (read.actor, read.calls, read.scope, read.queries) == ("client/a", 1, UsageScope(), ())


def test_a_tenant_is_erased_in_steps_and_a_retry_keeps_its_cutoff(office):
    office.say(*(sample_commands.add_memory("OLD", invoker=f"user {n}") for n in range(50)))
    reasons = []
    for _ in range(5):
        office.project()
        call = office.services.erasures.erase(make_context("k"), ErasureRequest(kind="tenant"), seconds=0)
        reasons.append(asyncio.run(call).reason)
        office.say(sample_commands.add_memory("NEW", invoker="user 9"))
        asyncio.run(office.services.ports.people.resume())
    assert reasons == ["time", "time", None, None, None]
    assert (office.read_log().count("OLD"), office.read_log().count("NEW")) == (0, 5)


def test_guarantee_7_an_interrupted_erasure_resumes_although_an_idle_partition_ends_with_a_marker(office):
    people = office.services.ports.people
    for partition in office.log._partitions:
        partition.following_command += 1
    cutoff = asyncio.run(people.cutoffs.take(office.command_ends))
    asyncio.run(people.recorder.begin(make_context(), "ann", Extent(edge=cutoff), None))
    office.project()
    asyncio.run(people.resume(probe=False))
    assert "diary" in office.read_log()
    asyncio.run(people.resume())
    assert "diary" not in office.read_log()
