"""Tests for `Memory.replay`. The law tests also compare it with ordinary reads across feature combinations."""

import asyncio
import itertools
import json
import threading
from datetime import UTC, datetime, timedelta

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.audit.past import user_slots
from mnemolog.audit.past.user_facts import UserFacts
from mnemolog.client import Invalid, NotAllowed, TooLarge
from mnemolog.domain.copies.person_copy import page
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.times import DAY
from mnemolog.process import clock
from mnemolog.workers.log.sqlite.log import SqliteLog
from tests.support.clocks import set_clock

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return tmp_path_factory.mktemp("replay")


@pytest.fixture(scope="module")
def memory(data):
    with Memory(data, model="hashing") as memory:
        yield memory


@pytest.fixture
def me(memory, request):
    return memory.for_user(request.node.name)


def find_neighbour(user):
    slot = slot_of("local", "assistant", user)
    return next(name for name in map(str, itertools.count()) if slot_of("local", "assistant", name) == slot)


def test_a_replay_matches_past_reads_except_for_erased_data(memory, me):
    chat, session = me.conversation("move", agent="mover"), me.session("move")
    home, code = me.add("Lives in Oslo.", key="home"), me.add("The code is 4711.")
    first, second = chat.begin_turn("Book a van."), chat.begin_turn("And boxes.")
    second.finish("Ordered.")
    first.finish("Booked.")
    chat.rename("Moving")
    session.add("van.booked", {"day": "Monday"})
    then, time = ([home], chat.messages(), session.events()), datetime.now(UTC)

    me.add("Lives in Bergen.", key="home")
    me.delete(code.id)
    chat.add("user", "Make it Tuesday.")
    session.update(0, body={"day": "Tuesday"})

    past, present = memory.replay(user=me.user, as_of=time), memory.replay(user=me.user)
    assert (past.memories, past.messages, past.events) == then
    assert [(item.kind, item.id) for item in past.erased] == [("memory", code.id)]
    assert (present.memories, present.messages, present.events) == (me.list(), chat.messages(), session.events())
    assert not present.erased


def test_a_forgotten_users_items_are_listed_as_erased(memory, me):
    me.add("Lives in Oslo.")
    me.conversation("move").add("user", "I leave Oslo.")
    me.session("move").add("van.booked", {"from": "Oslo"})
    time = datetime.now(UTC)
    me.forget()

    past = memory.replay(user=me.user, as_of=time)
    assert sorted(item.kind for item in past.erased) == ["event", "memory", "message"]
    assert "Oslo" not in repr(past)


def test_an_erasure_during_the_replay_hides_its_text(memory, me, monkeypatch):
    code = me.add("The code is 4711.")
    time = datetime.now(UTC)
    find_parents = UserFacts.find_parents_and_orphans

    async def erase_first(*arguments):
        await asyncio.to_thread(me.delete, code.id)
        await find_parents(*arguments)

    monkeypatch.setattr(UserFacts, "find_parents_and_orphans", erase_first)
    past = memory.replay(user=me.user, as_of=time)
    assert (past.memories, [item.id for item in past.erased]) == ([], [code.id])


def test_a_replay_shows_a_memory_as_retired_after_its_expiry(tmp_path, monkeypatch):
    today = datetime.now(UTC)
    with Memory(tmp_path, model="hashing") as memory:
        entry = memory.add("Is in Oslo.", user="ida", expires=today + timedelta(days=2))
        assert memory.replay(user="ida", as_of="2999-01-01").memories == [entry]

        now = clock.SteadyClock().now
        set_clock(monkeypatch, lambda: now() + 5 * DAY)
        before, after = (memory.replay(user="ida", as_of=today + timedelta(days=days)) for days in (1, 3))
    assert (before.memories, after.memories, [entry.retired for entry in after.retired]) == ([entry], [], ["expired"])


def test_a_replay_reads_only_the_first_message_of_another_users_chat_in_the_same_slot(memory, me, monkeypatch):
    monkeypatch.setattr("mnemolog.audit.fact_index._MAX_GAP_RECORDS", 1)
    for user in [find_neighbour(me.user), me.user] * 3:
        memory.conversation("tea", user=user).add("user", "I like oolong." if user == me.user else "I like mint.")
        memory.add("Rows on Sundays.", user="dan")
    values = []
    read_facts = SqliteLog.facts

    async def record_facts(*arguments):
        records = await read_facts(*arguments)
        if threading.current_thread().name.startswith("mnemolog-audit"):
            values.extend(record.value for record in records)
        return records

    monkeypatch.setattr(SqliteLog, "facts", record_facts)
    assert memory.replay(user=me.user).messages == me.conversation("tea").messages()
    assert [b"oolong" in value for value in values] == [False, True, True, True]


@pytest.mark.parametrize("key", [None, "same"], ids=["rows", "versions"])
def test_the_replay_limit_counts_only_the_users_own_facts(memory, me, monkeypatch, key):
    monkeypatch.setattr(user_slots, "MAX_FACTS", 2)
    neighbour = find_neighbour(me.user)
    for number in range(3):
        memory.add(f"Rows {number} km.", user=neighbour, key=key)
    own = [me.add("Likes tea."), me.add("Likes cake.")]

    assert memory.replay(user=me.user).memories == own
    with pytest.raises(TooLarge, match="mnemolog audit replay"):
        memory.replay(user=neighbour)


def test_a_replay_is_also_limited_in_bytes(memory, me, monkeypatch):
    monkeypatch.setattr(user_slots, "MAX_MIB", 0)
    me.add("Likes tea.")
    with pytest.raises(TooLarge):
        memory.replay(user=me.user)


@pytest.mark.parametrize("as_of", ["14:30", "soon", "", "2026-13-01", True, 1.5, "9" * 5_000 + ":1"], ids=range(7))
def test_an_invalid_time_is_rejected(memory, as_of):
    with pytest.raises(Invalid, match="as_of"):
        memory.replay(user="ida", as_of=as_of)


def test_a_user_view_cannot_replay_even_its_own_user(me):
    with pytest.raises(NotAllowed):
        me.replay(user=me.user)


def test_the_usage_log_names_only_a_user_who_has_data(data, me, run):
    async def replay_both():
        async with AsyncMemory(data, model="hashing", settings={"usage": "counts"}) as auditor:
            return [(await auditor.replay(user=user)).memories for user in (me.user, "forgotten")]

    entry = me.add("Likes tea.")
    assert asyncio.run(replay_both()) == [[entry], []]

    usage = run("audit", "usage", "--json").out
    assert [json.loads(line)["action"] for line in usage.splitlines() if me.user in line] == ["audit"]
    assert "forgotten" not in usage


def test_a_late_reply_keeps_its_position_after_its_question_is_erased(memory, me, request):
    chat = me.conversation("move")
    chat.add("user", "Hello.")
    van = chat.begin_turn("Book a van.")
    chat.begin_turn("And boxes.").finish("Ordered.")
    chat.add("user", "Cancel my lease?")
    reply = van.finish("Done.")

    chat.delete_message(reply.question)

    expected = ["Hello.", "Done.", "And boxes.", "Ordered.", "Cancel my lease?"]
    assert [message.text for message in chat.messages()] == expected
    assert memory.replay(user=request.node.name, as_of=reply.created).messages == chat.messages()


def test_an_imported_reply_keeps_its_position_after_its_question_is_erased(memory, me, request):
    for question, answer in [("Book a van.", "Done."), ("And boxes.", "Ordered."), ("Thanks.", "Welcome.")]:
        me.conversation("move").begin_turn(question).finish(answer)
    copy = memory.for_user(f"copy of {request.node.name}")
    memory.import_person(me.export(), user=f"copy of {request.node.name}")
    chat = copy.conversation("move")

    chat.delete_message(chat.messages()[2].id)

    expected = ["Book a van.", "Done.", "Ordered.", "Thanks.", "Welcome."]
    assert [message.text for message in chat.messages()] == expected
    assert sorted(expected, key=page(copy.export()).index) == expected
