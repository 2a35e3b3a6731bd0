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


def test_erasing_a_message_erases_memories_learned_in_the_same_batch(memory, language_model):
    talk = memory.conversation("chat", user="ann")
    secret, small_talk, tea = (talk.add("user", text) for text in ("I have gout.", "Nice day", "I like tea."))

    # Nothing is learned from a message that is erased while the model reads it.
    language_model.once(lambda: talk.delete_message(secret.id))
    (learned,) = talk.learn().added
    assert texts(memory.list()) == ["I like tea."]
    assert learned.sources == [tea.id]
    assert learned.conversation == "chat"
    assert memory.origin(learned.id).sources == [tea]

    # The memory does not cite the small talk, but the model saw both messages in one request.
    talk.delete_message(small_talk.id)
    assert memory.list() == memory.list(retired=True) == []

    # The remaining message is queued for learning again.
    assert talk.estimate_learning().messages == 1
    assert texts(talk.learn(instructions="Note drinks.").added) == ["I like tea."]
    last_request = language_model.asked[-1][1]
    assert "Note drinks." in last_request["messages"][0]["content"]


def test_learning_dates_messages_in_the_requested_time_zone(memory, language_model):
    talk = memory.conversation("chat", user="ann")
    talk.add("user", "I see the dentist tomorrow.", created="2026-06-10T08:00+09:00")
    with pytest.raises(Invalid, match="unknown time zone 'Seoul'"):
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
    """A user moves three times. The conversations are undone or erased in every order, then the undos are reversed."""
    for user, order in enumerate(permutations(CITIES)):
        for city in CITIES:
            talk = memory.conversation(city, user=user)
            talk.add("user", f"I live in {city}.")
            talk.learn()

        remaining = set(CITIES)
        undone = {}
        for city, way in zip(order, ways.split(), strict=True):
            assert texts(memory.search("live", user=user)) == [f"I live in {max(remaining, key=CITIES.index)}."]
            remaining.remove(city)
            if way == "undo":
                undone[city] = memory.undo(conversation=city, user=user).apply().id
            else:
                memory.conversation(city, user=user).delete()
        assert memory.list(user=user) == []

        for city, undo in undone.items():
            memory.undo(of=undo).apply()
            remaining.add(city)
            assert texts(memory.list(user=user)) == [f"I live in {max(remaining, key=CITIES.index)}."]


def test_undoing_a_writer_restores_the_context_and_lists_the_affected_answers(learning_server, memory, tenant):
    def recall():
        return memory.context("account tea city", user="ann")

    def answer(given):  # stored under another user, so that it is not recalled for Ann
        return memory.conversation("help", user="clerk").add("assistant", "Done.", given=given).id

    account = memory.add("The account is 1111.", user="ann", key="account", metadata={"checked": True})
    tea = memory.add("Likes tea.", user="ann", key="drink")
    trip = memory.add("Plans a trip.", user="ann", agent="planner")
    before = recall()
    answer(before)

    # A malicious writer changes all three memories, adds a fourth, and plants a message that is then learned.
    credential = learning_server.operate("tokens", "create", "--tenant", tenant)
    with Memory(learning_server.url, token=credential["token"]) as rogue:
        rogue.add("The account is 6666.", user="ann", key="account")
        rogue.retire(tea.id)
        rogue.add("Hates tea.", user="ann", key="drink")
        rogue.update(trip.id, text="Plans nothing.")
        rogue.conversation("bad", user="ann").add("user", "My city is Atlantis.")
    memory.conversation("bad", user="ann").learn()

    # Correct one memory by hand. Two answers use the malicious data, and a third uses only the corrected memory.
    memory.update(trip.id, text="Plans two trips.")
    misled = [answer(recall()), answer(memory.search("account", user="ann", limit=1))]
    answer(memory.search("trips", user="ann", agent="planner"))

    # The preview changes nothing.
    plan = memory.undo(writer=f"token/{credential['id']}", user="ann")
    assert sorted(change.action for change in plan.changes) == [
        "restore",  # "Likes tea."
        "retire",  # "Hates tea."
        "retire",  # the memory about Atlantis
        "update",  # the account
        "withdraw",  # the message
    ]
    assert [conflict.id for conflict in plan.conflicts] == [trip.id]
    assert [listed.id for listed in plan.answers] == misled
    assert "still valid" in plan.warnings[0]
    assert "6666" in recall().text

    # Applying the plan reverts everything except the corrected memory, and is idempotent.
    done = plan.apply()
    assert (done.id, done.changes, done.answers) == (plan.id, plan.changes, plan.answers)
    assert sorted(recall().text.splitlines()) == sorted(before.text.splitlines())
    assert memory.get(account.id).metadata == {"checked": True}
    assert memory.get(trip.id).text == "Plans two trips."
    assert [message.withdrawn for message in memory.conversation("bad", user="ann").messages()] == [True]
    assert plan.apply().changes == []


@pytest.fixture
def retired(memory):
    entry = memory.add("Likes tea.", user="ann", key="drink")
    memory.retire(entry.id, expected=1)
    return entry


@pytest.fixture
def expired(memory):
    return memory.add("Wants tea now.", user="ann", expires=datetime.now(UTC) - timedelta(seconds=1))


def test_retiring_checks_the_expected_version(memory):
    entry = memory.add("Likes tea.", user="ann")
    with pytest.raises(Conflict):
        memory.retire(entry.id, expected=entry.version + 1)
    assert texts(memory.list()) == ["Likes tea."]


def test_retired_and_expired_memories_are_hidden_from_reads(learning_server, memory, token, retired, expired):
    assert memory.list() == []
    assert memory.search("tea", user="ann") == []
    assert list(memory.context("tea", user="ann").items) == []
    with Http(learning_server.url, bearer(token)) as http:
        assert http.get("/v1/memories?$count=true").json()["@odata.count"] == 0
        assert http.get(f"/v1/memories({expired.id})").status_code == 404

    assert [entry.retired for entry in memory.list(retired=True)] == ["removed", "expired"]


def test_point_in_time_search_finds_a_memory_only_before_its_retirement(memory, expired, retired):
    added, removed = memory.history(retired.id)
    assert (added.retired, removed.retired) == (None, "removed")

    assert texts(memory.search("tea", user="ann", as_of=added.time)) == ["Likes tea."]
    assert memory.search("tea", user="ann", as_of=removed.time) == []


def test_a_memory_cannot_be_restored_while_another_has_its_key(memory, retired):
    memory.add("Likes rum.", user="ann", key="drink")
    with pytest.raises(Conflict):
        memory.restore(retired.id)


def test_restoring_an_expired_memory_clears_its_expiry(memory, retired, expired):
    assert memory.restore(expired.id).expires is None
    assert texts(memory.search("tea", user="ann")) == ["Wants tea now."]


def test_forgetting_a_user_erases_retired_memories(memory, retired):
    memory.forget(user="ann")
    with pytest.raises(NotFound):
        memory.restore(retired.id)


def test_learning_and_undo_work_in_the_async_client_and_the_cli(learning_server, memory, token, capsys):
    async def learn_and_undo():
        async with AsyncMemory(learning_server.url, token=token) as client:
            talk = client.conversation("chat", user="ann")
            # The messages are long, and one has an escape character that must not reach the terminal.
            await talk.add_many(
                [{"role": "user", "text": f"I like {it}. " + "So " * 1_500} for it in ("tea", "\x1brum")]
            )
            assert (await talk.estimate_learning()).messages == 2
            assert len((await talk.learn(instructions="Note drinks.")).added) == 2
            return await (await client.undo(conversation="chat", user="ann")).apply()

    command = ["undo", "--of", asyncio.run(learn_and_undo()).id, "--to", learning_server.url, "--token", token]

    # Without --apply, the reversal is only printed.
    assert main(command) == 0
    assert memory.list() == []
    printed = capsys.readouterr().out
    assert printed.count("restore") == printed.count("reinstate") == 2
    assert "\x1b" not in printed

    assert main([*command, "--apply", "--json"]) == 0
    assert len(memory.list()) == 2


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
