"""Learning and undo through the clients, on both runtimes."""

import asyncio
from datetime import UTC, datetime, timedelta
from itertools import permutations

import pytest

from mnemolog.cli.main import main
from mnemolog.client import AsyncMemory, Conflict, Invalid, Memory, NotFound
from tests.support.sdk.wire import Http, bearer
from tests.support.waiting import until

pytestmark = pytest.mark.sdk
CITIES = ("Berlin", "Lisbon", "Rome")


@pytest.fixture
def token(learning_server, language_model, tenant):
    language_model.reset()
    return learning_server.operate("tokens", "create", "--tenant", tenant)["token"]


@pytest.fixture
def memory(learning_server, token):
    with Memory(learning_server.url, token=token) as opened:
        yield opened


def texts(entries):
    return [entry.text.removeprefix("Noted: ") for entry in entries]


def test_a_message_takes_along_what_the_model_has_seen_with_it(memory, language_model):
    talk = memory.conversation("chat", user="ann")
    secret, small_talk, tea = (talk.add("user", text) for text in ("I have gout.", "Nice day", "I like tea."))
    language_model.once(lambda: talk.delete_message(secret.id))
    (learned,) = talk.learn().added
    assert (texts(memory.list()), learned.sources, learned.conversation) == (["I like tea."], [tea.id], "chat")
    assert memory.origin(learned.id).sources == [tea]
    talk.delete_message(small_talk.id)
    assert memory.list() == memory.list(retired=True) == []
    assert talk.estimate_learning().messages == 1
    assert texts(talk.learn(instructions="Note drinks.").added) == ["I like tea."]
    assert "Note drinks." in language_model.asked[-1][1]["messages"][0]["content"]


def test_a_server_dates_messages_in_the_zone_of_the_request(memory, language_model):
    talk = memory.conversation("chat", user="ann")
    talk.add("user", "I see the dentist tomorrow.", created="2026-06-10T08:00+09:00")
    with pytest.raises(Invalid, match="no time zone named 'Seoul'"):
        talk.learn(timezone="Seoul")
    talk.learn(timezone="Asia/Seoul")
    assert "2026-06-10 Wednesday" in language_model.questions[0]


@pytest.mark.parametrize(
    "ways",
    [
        "undo erase undo",
        *(pytest.param(ways, marks=pytest.mark.slow) for ways in ("undo " * 3, "erase " * 3, "erase undo erase")),
    ],
)
def test_the_latest_remaining_city_is_current(memory, ways):
    for user, order in enumerate(permutations(CITIES)):
        for city in CITIES:
            talk = memory.conversation(city, user=user)
            talk.add("user", f"I live in {city}.")
            talk.learn()
        left, undone = set(CITIES), {}
        for city, way in zip(order, ways.split(), strict=True):
            assert texts(memory.search("live", user=user)) == [f"I live in {max(left)}."]
            left.remove(city)
            if way == "undo":
                undone[city] = memory.undo(conversation=city, user=user).apply().id
            else:
                memory.conversation(city, user=user).delete()
        assert memory.list(user=user) == []
        for city, undo in undone.items():
            memory.undo(of=undo).apply()
            left.add(city)
            assert texts(memory.list(user=user)) == [f"I live in {max(left)}."]


def test_undoing_a_writer_leaves_the_context_as_before_and_lists_the_answers(learning_server, memory, tenant):
    def recall():
        return memory.context("account tea city", user="ann")

    def answer(given):  # to somebody else, so that it is not recalled for Ann
        return memory.conversation("help", user="clerk").add("assistant", "Done.", given=given).id

    account = memory.add("The account is 1111.", user="ann", key="account", metadata={"checked": True})
    tea = memory.add("Likes tea.", user="ann", key="drink")
    shared = memory.add("Plans a trip.", user="ann", agent="planner")
    before = recall()
    answer(before)
    made = learning_server.operate("tokens", "create", "--tenant", tenant)
    with Memory(learning_server.url, token=made["token"]) as rogue:
        rogue.add("The account is 6666.", user="ann", key="account")
        rogue.retire(tea.id)
        rogue.add("Hates tea.", user="ann", key="drink")
        rogue.update(shared.id, text="Plans nothing.")
        rogue.conversation("bad", user="ann").add("user", "My city is Atlantis.")
    memory.conversation("bad", user="ann").learn()
    memory.update(shared.id, text="Plans two trips.")
    misled = [answer(recall()), answer(memory.search("account", user="ann", limit=1))]
    answer(memory.search("trips", user="ann", agent="planner"))

    plan = memory.undo(writer=f"token/{made['id']}", user="ann")
    assert sorted(one.action for one in plan.changes) == ["restore", "retire", "retire", "update", "withdraw"]
    assert ([one.id for one in plan.conflicts], [one.id for one in plan.answers]) == ([shared.id], misled)
    assert "still valid" in plan.warnings[0]
    assert "6666" in recall().text
    done = plan.apply()
    assert (done.id, done.changes, done.answers) == (plan.id, plan.changes, plan.answers)
    assert sorted(recall().text.splitlines()) == sorted(before.text.splitlines())
    assert (memory.get(account.id).metadata, memory.get(shared.id).text) == ({"checked": True}, "Plans two trips.")
    assert [one.withdrawn for one in memory.conversation("bad", user="ann").messages()] == [True]
    assert plan.apply().changes == []


def test_retired_and_expired_memories_leave_all_reads_but_the_past(learning_server, memory, token):
    retired = memory.add("Likes tea.", user="ann", key="drink")
    expired = memory.add("Wants tea now.", user="ann", expires=datetime.now(UTC) - timedelta(seconds=1))
    with pytest.raises(Conflict):
        memory.retire(retired.id, expected=7)
    memory.retire(retired.id, expected=1)
    assert memory.list() == memory.search("tea", user="ann") == list(memory.context("tea", user="ann").items) == []
    with Http(learning_server.url, bearer(token)) as http:
        assert list(http.get("/v1/memories?$count=true").json().values()).count(0) == 1
        assert http.get(f"/v1/memories({expired.id})").status_code == 404
    assert [one.retired for one in memory.list(retired=True)] == ["removed", "expired"]
    added, removed = memory.history(retired.id)
    assert (added.retired, removed.retired) == (None, "removed")
    assert texts(memory.search("tea", user="ann", as_of=added.time)) == ["Likes tea."]
    assert memory.search("tea", user="ann", as_of=removed.time) == []
    rival = memory.add("Likes rum.", user="ann", key="drink")
    with pytest.raises(Conflict):
        memory.restore(retired.id)
    memory.delete(rival.id)
    assert memory.restore(expired.id).expires is None
    assert texts(memory.search("tea", user="ann")) == ["Wants tea now."]
    memory.retire(expired.id)
    memory.forget(user="ann")
    with pytest.raises(NotFound):
        memory.restore(retired.id)


def test_learning_and_undo_work_in_the_async_client_and_the_cli(learning_server, memory, token, capsys):
    async def learn_and_undo():
        async with AsyncMemory(learning_server.url, token=token) as client:
            talk = client.conversation("chat", user="ann")
            await talk.add_many(
                [{"role": "user", "text": f"I like {it}. " + "So " * 1_500} for it in ("tea", "\x1brum")]
            )
            assert (await talk.estimate_learning()).messages == 2
            assert len((await talk.learn(instructions="Note drinks.")).added) == 2
            return await (await client.undo(conversation="chat", user="ann")).apply()

    command = ["undo", "--of", asyncio.run(learn_and_undo()).id, "--to", learning_server.url, "--token", token]
    assert (main(command), memory.list()) == (0, [])
    printed = capsys.readouterr().out
    assert (printed.count("restore"), printed.count("reinstate"), "\x1b" in printed) == (2, 2, False)
    assert (main([*command, "--apply", "--json"]), len(memory.list())) == (0, 2)


@pytest.mark.slow
def test_the_worker_learns_from_idle_conversations_but_not_from_imports(runtime, language_model, tenant):
    settings = {"extract_url": language_model.reset().url, "extract_model": "small", "learn_after": "1"}
    with runtime.serve(model="hashing", **settings) as server, Memory(server.url, token=server.token(tenant)) as memory:
        memory.conversation("Berlin").add_many(
            [{"role": "user", "text": "I like rum.", "created": "2020-01-01T00:00Z"}]
        )
        for city in CITIES[:2]:
            memory.conversation(city).add("user", f"I live in {city}.")
            until(lambda city=city: texts(memory.list()) == [f"I live in {city}."])
        assert memory.history(memory.list()[0].id)[0].actor == "operator/learning"
        assert texts(memory.conversation("Berlin").learn().added) == ["I like rum."]
        server.operate("audit", "verify")
