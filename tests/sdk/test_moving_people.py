"""A user who is imported into an empty tenant has the same export and the same corrections, on both runtimes."""

import asyncio
import os
import random
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from typing import NamedTuple

import httpx
import pytest

from mnemolog.client import AsyncMemory, Conflict, Memory, NotAllowed, NotFound
from mnemolog.client.person_import import Imported
from mnemolog.domain.copies import export_parts
from tests.support.lives import AGENTS, CHATS, Life, assert_same, group_by_agent
from tests.support.path_names import repeat_name
from tests.support.sdk.wire import Http, bearer

pytestmark = [pytest.mark.sdk, pytest.mark.timeout(900)]  # hundreds of sequential requests
SEEDS = int(os.environ.get("MNEMOLOG_TEST_LIVES", "3"))


class Place(NamedTuple):
    tenant: str
    token: str
    memory: Memory
    http: httpx.Client


@pytest.fixture
def open_place(learning_server, language_model):
    language_model.reset()
    with ExitStack() as stack:

        def open_tenant(*options, tenant=None):
            tenant = tenant or uuid.uuid4().hex
            options = options or ("--role", "program", "--role", "admin")
            token = learning_server.operate("tokens", "create", "--tenant", tenant, *options)["token"]
            http = httpx.Client(
                auth=repeat_name, base_url=learning_server.url, headers={"authorization": f"Bearer {token}"}, timeout=60
            )
            memory = Memory(learning_server.url, token=token)
            return Place(tenant, token, stack.enter_context(memory), stack.enter_context(http))

        yield open_tenant


def live(open_place, seed, steps=45):
    old = open_place()
    life = Life(random.Random(seed), old.memory, [old.http, open_place("--user", "ann", tenant=old.tenant).http])
    life.live(steps)
    return old, life


def correct(place, user, dice):
    """Erase or undo a random item. The same seed selects the same item in the source and the destination."""
    memory = place.memory
    export = group_by_agent(memory.export(user=user))
    undos = list(dict.fromkeys(row["undo"] for row in export["messages"] if row.get("withdrawn")))
    choice = dice.randrange(6)
    with suppress(NotFound):
        if choice < 2 and export["messages"]:
            row = dice.choice(export["messages"])
            memory.conversation(row["group"], user=user, agent=row["agent"]).delete_message(row["id"])
        elif choice == 2 and export["memories"]:
            memory.plan_erasure(user=user, about=dice.choice(export["memories"])["id"]).apply()
        elif choice == 3:
            memory.conversation(dice.choice(CHATS), user=user, agent=dice.choice(AGENTS)).delete()
        elif choice == 4 and undos:
            memory.undo(of=dice.choice(undos), user=user).apply()
        else:
            memory.undo(conversation=dice.choice(CHATS), user=user).apply()


def list_unread(place, user):
    chats = [place.memory.conversation(name, user=user, agent=agent) for name in CHATS for agent in sorted({*AGENTS})]
    return [chat.estimate_learning().messages for chat in chats]


@pytest.mark.parametrize("seed", range(SEEDS))
def test_a_random_person_moves_whole(open_place, language_model, monkeypatch, seed):
    old, _ = live(open_place, seed)
    new = open_place()
    name = "anna" if seed % 2 else "ann"
    monkeypatch.setattr(export_parts, "PART_BYTES", [1 << 20, 2_000, 1][seed % 3])
    old.http.put("/people/ann/hold", json={"reason": "case 17"}).raise_for_status()
    export = old.memory.export(user="ann")
    asked = len(language_model.asked)

    imported = new.memory.import_person(export, user=name)
    assert (imported.problems, imported.kept, imported.messages) == ([], 0, len(export["messages"]))
    assert_same(new.memory.export(user=name), export)
    assert len(language_model.asked) == asked
    assert list_unread(new, name) == list_unread(old, "ann")
    assert new.memory.import_person(export, user=name) == Imported()
    assert old.memory.import_person(new.memory.export(user=name), user="ann") == Imported()

    with pytest.raises(Conflict, match="hold"):
        new.memory.forget(user=name)
    old.http.delete("/people/ann/hold").raise_for_status()
    new.http.delete(f"/people/{name}/hold").raise_for_status()
    for step in range(8):
        correct(old, "ann", random.Random(f"{seed} {step}"))
        correct(new, name, random.Random(f"{seed} {step}"))
        assert_same(new.memory.export(user=name), old.memory.export(user="ann"))


def test_event_body_at_the_nesting_limit_can_be_imported(open_place):
    memory, body = open_place().memory, {}
    for _ in range(98):
        body = {"a": body}
    memory.session("deep", user="ann").add("note", body)

    memory.import_person(memory.export(user="ann"), user="anna")
    assert [event.body for event in memory.session("deep", user="anna").events()] == [body]


def test_importing_a_newer_export_adds_the_missing_data(open_place):
    old, life = live(open_place, 100, steps=20)
    new = open_place()
    new.memory.import_person(old.memory.export(user="ann"))
    life.undos.clear()  # A withdrawal at the destination persists even if it is reversed at the source.
    for action in (life.learn, life.learn, life.undo, life.learn, life.remember, life.learn):
        action()
    export = old.memory.export(user="ann")
    assert new.memory.import_person(export).problems == []
    assert_same(new.memory.export(user="ann"), export)


def test_concurrent_imports_create_no_duplicates(open_place, learning_server):
    """An import also restores a user who was erased."""
    old, _ = live(open_place, 101, steps=25)
    export = old.memory.export(user="ann")
    new = open_place()

    async def import_person():
        async with AsyncMemory(learning_server.url, token=new.token) as memory:
            return await memory.import_person(export)

    for _ in range(2):
        with ThreadPoolExecutor(3) as pool:
            results = list(pool.map(lambda _: asyncio.run(import_person()), range(3)))
        assert [result.problems for result in results] == [[], [], []]
        assert_same(new.memory.export(user="ann"), export)
        new.memory.forget(user="ann")


def test_an_import_cannot_exceed_the_rights_of_its_caller(open_place):
    program = open_place()
    chat = program.memory.conversation("one", user="ann")
    chat.add("user", "I live in Oslo.")
    (learned,) = chat.learn().added
    program.http.put("/people/ann/hold", json={}).raise_for_status()
    export = program.memory.export(user="ann")
    bob = open_place("--user", "bob", tenant=program.tenant).memory
    with pytest.raises(NotAllowed):
        bob.import_person(export)

    (problem,) = bob.import_person(export | {"messages": []}, user="bob").problems
    assert "hold was not placed" in problem
    assert "`admin`" in problem
    (copy,) = bob.list()
    assert bob.origin(copy.id).sources == []
    bob.delete(copy.id)
    assert program.memory.get(learned.id) == learned


@pytest.mark.parametrize("extraction", ["due", "done"])
def test_import_preserves_the_extraction_status(small_server, tenant, extraction):
    strategy = {"type": "extract_memories", "trigger": {"eventCount": 1}, "opts": {"softDelete": False}}
    event = {"sequence": 3, "body": {"content": "Hello"}, "type": "message", "emitter": {"type": "user", "id": "ann"}}
    session = {"id": "b", "space": "a", "participants": ["ann"], "lifecycle_strategies": [strategy], "events": [event]}
    export = {"user": "ann", "spaces": [{"id": "a"}], "sessions": [session | {"extraction": extraction}]}
    # This server has no model to run the due extraction.
    token = small_server.operate("tokens", "create", "--tenant", tenant)["token"]
    with Memory(small_server.url, token=token) as memory, Http(small_server.url, bearer(token)) as http:
        assert memory.import_person(export, dry_run=True) == Imported(spaces=1, sessions=1, events=1)
        assert http.send("POST", "/people/anna/import", {"export": export}).json()["events"] == 1
        (stored,) = memory.export(user="anna")["sessions"]
        path = f"/api/v2/memory/{stored['space']}/sessions/{stored['id']}/events/"
        http.send("POST", path, {"body": {"content": "Again"}, "emitter": {"type": "user", "id": "anna"}})
        (stored,) = memory.export(user="anna")["sessions"]
    assert (stored["extraction"], [event["sequence"] for event in stored["events"]]) == (extraction, [3, 4])
