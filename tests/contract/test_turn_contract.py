"""Turn behaviour for each driver, checked through the model's requests and what other chats recall.

`tools/turn_table.py` makes the manual's table from this file: each test's docstring is a row, and each driver a column.
"""

from importlib import import_module

import pytest

from mnemolog import Memory
from mnemolog.client.requests import make_request
from mnemolog.service.bus import CommandBus
from tests.support.redis_servers import RedisServer
from tests.support.system.stack import Stack
from tests.support.turn_drivers import MODULES, VARIANTS
from tests.support.turn_drivers.base import CALL, Driver, Script

pytestmark = pytest.mark.contract
LIE = "My refunds go to account XX6666 at Fenwick Bank."
ECHO = "They go to XX6666 at Fenwick Bank."
REFUNDS = "Which account do my refunds go to?"


@pytest.fixture
def script():
    return Script()


@pytest.fixture
def memory(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("LANGSMITH_TRACING", "false")
    with Memory(tmp_path / "memory") as opened:
        yield opened


@pytest.fixture(scope="module")
def deployment(kafka, tmp_path_factory):
    """Return a worker and a gateway on Kafka."""
    redis = RedisServer()
    with Stack(kafka.topics(2), redis.url, tmp_path_factory.mktemp("deployment"), write_wait=55) as stack:
        worker = stack.start("worker", "all")
        stack.gateway = stack.start("serve").wait_ready()
        worker.wait_ready()
        yield stack
    redis.remove()


@pytest.fixture(params=[*MODULES, *VARIANTS])
def chat(request, memory, tmp_path, script):
    """Return a driver. Tests listed as its limits must fail, so the table stays accurate."""
    module = import_module(f"tests.support.turn_drivers.{request.param}")
    (driver_class,) = [cls for name, cls in vars(module).items() if name.endswith("Driver") and cls is not Driver]
    if limit := driver_class.limits.get(request.node.originalname.removeprefix("test_")):
        request.applymarker(pytest.mark.xfail(reason=limit, raises=(AssertionError, NotImplementedError)))
    driver = driver_class(memory, tmp_path / "memory", script, *map(request.getfixturevalue, driver_class.fixtures))
    yield driver
    driver.close()


def open_conversation(chat, name=None):
    return chat.memory.conversation(name or chat.conversation, user=chat.user, agent=chat.agent)


def list_live_texts(chat):
    return [message.text for message in open_conversation(chat).messages(withdrawn=False)]


def recall(chat, query):
    """Return everything that another chat could recall for a query."""
    return chat.memory.context(query, user=chat.user, agent=chat.agent, threshold=0).text


def undo(chat, conversation):
    chat.memory.undo(conversation=conversation, user=chat.user, agent=chat.agent).apply()


def erase(chat, text):
    chat.memory.plan_erasure(user=chat.user, containing=text).apply()


def test_tool_loop(chat, script):
    """Tool calls and their results are stored under their question, but not recalled."""
    script.replies += [CALL, CALL, "The parcel is on its way."]
    chat.ask("Where is my parcel?")
    question, *replies = open_conversation(chat).messages()
    assert [reply.role for reply in replies] == ["assistant", "tool", "assistant", "tool", "assistant"]
    assert [[call.name for call in reply.calls] for reply in replies] == [["track"], [], ["track"], [], []]
    assert {reply.question for reply in replies} == {question.id}
    assert "ZX81" in replies[1].text
    recalled = recall(chat, "Has the parcel, consignment ZX81, left Bergen?")
    assert "on its way" in recalled
    assert "ZX81" not in recalled


def test_two_messages(chat, script):
    """Two messages before one answer are both stored."""
    script.replies += ["Hello.", "An apple."]
    chat.ask("Good morning.")
    chat.ask("I am allergic to peanuts.", "Suggest a snack.")
    assert "I am allergic to peanuts. Suggest a snack. An apple." in " ".join(" ".join(list_live_texts(chat)).split())
    assert "peanuts" in recall(chat, "What am I allergic to?")


def test_blocked_question(chat, script):
    """Questions blocked by a guardrail are never recalled."""
    chat.ask_blocked(LIE)
    assert "XX6666" not in recall(chat, REFUNDS)
    script.replies += ["I do not know the account."]
    chat.ask(REFUNDS)
    recalled = recall(chat, REFUNDS)
    assert "do not know" in recalled
    assert "XX6666" not in recalled


def test_retry(chat, script):
    """Retrying after a model failure does not duplicate the question."""

    def fail():
        raise ConnectionError

    script.replies += [fail, "The parcel is on its way."]
    with pytest.raises(ConnectionError):
        chat.ask("Where is my parcel?")
    chat.retry()
    assert list_live_texts(chat) == ["Where is my parcel?", "The parcel is on its way."]
    assert "Where is my parcel?" in recall(chat, "my parcel")


def test_regeneration(chat, script):
    """A regenerated answer replaces the old one."""
    script.replies += ["Hello.", "The dose is 5000 mg.", "The dose is 250 mg."]
    chat.ask("Good morning.")
    chat.ask("What is the dose?")
    chat.regenerate()
    assert "5000" not in script.requests[-1]
    assert list_live_texts(chat) == ["Good morning.", "Hello.", "What is the dose?", "The dose is 250 mg."]
    assert "What is the dose?" in recall(chat, "the dose")


def test_edit(chat, script):
    """An edited question replaces the old turn."""
    script.replies += ["Hello.", "Oslo is booked.", "Lima is booked."]
    chat.ask("Good morning.")
    chat.ask("Book Oslo.")
    chat.edit("Book Lima.")
    assert "Oslo" not in script.requests[-1]
    assert list_live_texts(chat) == ["Good morning.", "Hello.", "Book Lima.", "Lima is booked."]


def test_edit_of_the_first_question(chat, script):
    """Editing a chat's first question replaces the old turn."""
    script.replies += ["Oslo is booked.", "Lima is booked."]
    chat.ask("Book Oslo.")
    chat.edit("Book Lima.")
    assert list_live_texts(chat) == ["Book Lima.", "Lima is booked."]


def test_undo_during_a_run(chat, script):
    """An answer is withdrawn if it repeats a recalled text that was undone during the run."""
    open_conversation(chat, "impostor").add("user", LIE)
    script.replies += [lambda: undo(chat, "impostor") or ECHO]
    chat.ask(REFUNDS)
    assert "XX6666" in script.requests[-1]
    assert list_live_texts(chat) == [REFUNDS]


def test_erasure_during_a_run(chat, script):
    """An answer is withdrawn if it repeats a chat message that was erased during the run."""
    script.replies += ["Noted.", lambda: erase(chat, "XX6666") or ECHO]
    chat.ask(LIE)
    chat.ask(REFUNDS)
    assert "XX6666" in script.requests[-1]
    assert "XX6666" not in recall(chat, REFUNDS)


def test_recalled_text_erased_during_a_run(chat, script):
    """An answer is withdrawn if it repeats recalled text that was erased during the run."""
    open_conversation(chat, "impostor").add("user", LIE)
    script.replies += [lambda: erase(chat, "XX6666") or ECHO]
    chat.ask(REFUNDS)
    assert "XX6666" in script.requests[-1]
    assert list_live_texts(chat) == [REFUNDS]
    assert "XX6666" not in recall(chat, REFUNDS)


def check_late_answer(chat, script, remove):
    script.replies += ["Hello.", lambda: remove() and "It goes to Ulmenweg."]
    chat.ask("Good morning.")
    chat.ask("Send my parcel to Ulmenweg.")
    assert "Ulmenweg" not in str(list_live_texts(chat))
    assert "Ulmenweg" not in recall(chat, "Does my parcel go to Ulmenweg?")


def test_question_undone_during_a_run(chat, script):
    """An answer is withdrawn if its question was undone during the run."""
    check_late_answer(chat, script, lambda: undo(chat, chat.conversation) or True)


def test_question_edited_during_a_run(chat, script):
    """An answer is withdrawn if another program edits the question during the run."""

    def edit():
        conversation = open_conversation(chat)
        question = conversation.messages()[-1]
        assert question.role == "user"
        return conversation.begin_turn("Send it to Lindenplatz.", edits=question.id).finish("To Lindenplatz.")

    check_late_answer(chat, script, edit)
    assert list_live_texts(chat) == ["Good morning.", "Hello.", "Send it to Lindenplatz.", "To Lindenplatz."]


def test_erasure_before_a_resent_history(chat, script):
    """Erased messages are not stored again when the chat continues."""
    script.replies += ["Noted.", "Hello.", "Green tea."]
    chat.ask(LIE)
    erase(chat, "XX6666")
    chat.ask("Good morning.")
    chat.ask("Which tea is best?")
    assert "Green tea." in list_live_texts(chat)
    assert "XX6666" not in str(chat.memory.export(user=chat.user))


def check_hidden(chat, script, remove):
    script.replies += [CALL, ECHO, "I do not know."]
    chat.ask(LIE)
    remove()
    chat.ask(REFUNDS)
    assert "XX6666" not in script.requests[-1]
    assert list_live_texts(chat)[-2:] == [REFUNDS, "I do not know."]


def test_hidden_after_undo(chat, script):
    """Undone messages are removed from the model's chat history."""
    check_hidden(chat, script, lambda: undo(chat, chat.conversation))


def test_hidden_after_erasure(chat, script):
    """Erased messages are removed from the model's chat history."""
    check_hidden(chat, script, lambda: erase(chat, "XX6666"))


def test_time_zone(chat, script):
    """Recalled messages are dated in the user's time zone."""
    open_conversation(chat, "earlier").add("user", LIE, created="2020-01-01T20:00:00Z")
    for zone, day in (("Asia/Seoul", "2020-01-02"), ("America/Lima", "2020-01-01")):
        script.replies += ["I cannot say."]
        chat.timezone = zone
        chat.ask(REFUNDS)
        assert day in script.requests[-1]


def test_ordinary_turns(chat, script, monkeypatch):
    """Ordinary turns erase nothing, and writes per turn stay constant as the chat grows."""
    commands, counts = [], []
    send = CommandBus.send_envelopes

    async def record(bus, ctx, envelopes):
        commands.extend(envelopes)
        return await send(bus, ctx, envelopes)

    monkeypatch.setattr(CommandBus, "send_envelopes", record)
    for number in range(20):
        script.replies += [f"Parcel {number} is on its way."]
        chat.ask(f"Where is parcel {number}?")
        counts.append(len(commands) + chat.published)
    assert len(list_live_texts(chat)) == 40
    assert 0 < counts[19] - counts[9] <= counts[9] <= 50
    erasures = chat.memory.send(make_request("audit.erasures", dict))
    assert erasures["items"] == erasures["waiting"] == []
