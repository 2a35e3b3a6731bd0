"""Tests for programs that keep chat history beyond the retention period, so that answers repeat expired text."""

import asyncio
import subprocess
import sys

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.domain.chat.refs import MARKED_MESSAGES, REF, SYNC_MARKERS, hash_ref
from mnemolog.domain.chat.speech import NO_WORDS
from tests.support.clocks import pass_days
from tests.support.system.reading import unpack_release

pytestmark = pytest.mark.unit
ADDRESS = {"role": "user", "content": "Please deliver my orders to Storgata 14 in Tromso.", "ref": "address"}
LOCKER = {"role": "user", "content": "My locker code is 48215, at the harbour gym.", "ref": "locker"}
ADDRESS_ECHO = "Order 5521 is placed: one kettle, delivered to Storgata 14 in Tromso on Friday."
LOCKER_ECHO = "Your locker code is 48215, at the harbour gym."


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_DATA", str(tmp_path / "data"))
    yield tmp_path / "data"
    assert main(["audit", "verify"]) == 0


@pytest.fixture
def memory(folder):
    with Memory(folder) as memory:
        yield memory


@pytest.fixture
def chat(memory):
    return memory.conversation("chat", user="ida")


def expire_messages(memory, monkeypatch):
    pass_days(monkeypatch, 35)
    memory.set_retention(message_days=30)
    assert main(["retention", "sweep"]) == 0


def is_withdrawn(chat, history, answer=ADDRESS_ECHO):
    """Sync the history with one more turn, and return whether the new answer was withdrawn."""
    count = len(chat.messages())
    turn = [
        {"role": "user", "content": "What next?", "ref": f"question {count}", "is_new": True},
        {"role": "assistant", "content": answer, "ref": f"answer {count}", "is_new": True},
    ]
    states = chat.sync([*history, *turn], store=True, is_whole=False)
    assert {held.state for held in states[:-2]} == {"gone"}
    stored = chat.messages()[-1]
    assert stored.text == answer
    return stored.withdrawn


@pytest.mark.parametrize("way", ["sync", "add", "begin_turn", "import"])
def test_only_an_answer_that_repeats_erased_text_is_withdrawn(memory, chat, monkeypatch, way):
    history = [ADDRESS, LOCKER]
    if way == "add":
        for message in history:
            chat.add("user", message["content"], metadata={REF: message["ref"]})
    elif way == "begin_turn":
        for message in history:
            chat.begin_turn(message["content"])
        chat.sync(history)
    elif way == "import":
        memory.conversation("chat", user="source").sync(history, store=True)
        memory.import_person(memory.export(user="source"), user="ida")
        memory.forget(user="source")
    else:
        chat.sync(history, store=True)
    chat.delete_message(chat.messages()[1].id)

    expire_messages(memory, monkeypatch)
    assert not is_withdrawn(chat, history)
    assert is_withdrawn(chat, history, LOCKER_ECHO)


@pytest.mark.parametrize("is_erased", [False, True])
def test_an_edited_message_counts_as_expired_only_if_all_its_versions_expired(memory, chat, monkeypatch, is_erased):
    (first,) = chat.sync([ADDRESS | {"content": "Hello."}], store=True)
    edit = chat.begin_turn(ADDRESS["content"], edits=first.id, metadata={REF: ADDRESS["ref"]})
    if is_erased:
        chat.delete_message(edit.question.id)

    expire_messages(memory, monkeypatch)
    assert is_withdrawn(chat, [ADDRESS]) == is_erased


@pytest.mark.parametrize("is_erased", [False, True])
def test_an_unstored_reply_counts_as_erased_or_expired_like_its_question(memory, chat, monkeypatch, is_erased):
    (question,) = chat.sync([LOCKER], store=True)
    if is_erased:
        chat.delete_message(question.id)

    expire_messages(memory, monkeypatch)
    history = [LOCKER, {"role": "assistant", "content": f"Noted. {ADDRESS_ECHO}", "ref": "reply"}]
    assert is_withdrawn(chat, history) == is_erased
    assert is_withdrawn(chat, history) == is_erased, "the reply's new receipt changed the result"


@pytest.mark.parametrize(("is_erased", "state"), [(False, "stored"), (True, "gone")])
def test_a_new_message_from_the_assistant_can_follow_an_expired_turn(memory, chat, monkeypatch, is_erased, state):
    (question,) = chat.sync([ADDRESS], store=True)
    if is_erased:
        chat.delete_message(question.id)

    expire_messages(memory, monkeypatch)
    reminder = {"role": "assistant", "content": ADDRESS_ECHO, "ref": "reminder", "is_new": True}
    for _ in range(2):
        assert [held.state for held in chat.sync([ADDRESS, reminder], store=True)] == ["gone", state]
    assert len(chat.messages()) == (0 if is_erased else 1)


@pytest.mark.parametrize("is_seen", [False, True])
@pytest.mark.parametrize("is_reversed", [False, True])
def test_an_undo_still_applies_after_its_message_expires(memory, chat, monkeypatch, is_reversed, is_seen):
    """The undone message expires together with one that is not undone."""
    chat.sync([LOCKER, ADDRESS], store=True)
    since = chat.messages()[1].created
    undo = memory.undo(user="ida", conversation="chat", since=since).apply()
    if is_seen:
        chat.sync([LOCKER, ADDRESS])
    if is_reversed:
        memory.undo(user="ida", of=undo.id).apply()
        chat.sync([LOCKER, ADDRESS])

    expire_messages(memory, monkeypatch)
    assert not is_withdrawn(chat, [LOCKER, ADDRESS], LOCKER_ECHO)
    assert is_withdrawn(chat, [LOCKER, ADDRESS]) != is_reversed


@pytest.mark.parametrize("messages", ["text", [7], [{"id": 7}], [{"id": "no id"}, {}]])
def test_a_message_with_a_malformed_sync_receipt_is_treated_as_erased(memory, chat, messages):
    metadata = {SYNC_MARKERS: [hash_ref("chat", ADDRESS["ref"])], MARKED_MESSAGES: messages}
    memory.conversation(SYNC_MARKERS, user="ida").add("system", NO_WORDS, metadata=metadata)
    assert memory.export(user="ida")["messages"][0]["metadata"] == metadata
    assert is_withdrawn(chat, [ADDRESS])


def test_a_write_from_release_0_9_0_can_be_retried_and_its_receipt_counts_as_an_erasure(folder, tmp_path, monkeypatch):
    arguments = {"role": "user", "text": ADDRESS["content"], "metadata": {REF: "address"}, "idempotency_key": "1"}
    program = f"""from mnemolog import Memory
with Memory({str(folder)!r}) as memory:
    print(memory.conversation("chat", user="ida").add(**{arguments}).id)"""
    release = unpack_release("5c20a730", tmp_path / "release")
    stored_id = subprocess.check_output([sys.executable, "-c", program], cwd=release, text=True).strip()

    with Memory(folder) as memory:
        chat = memory.conversation("chat", user="ida")
        assert chat.add(**arguments).id == stored_id
        expire_messages(memory, monkeypatch)
        assert is_withdrawn(chat, [ADDRESS])


def test_an_adk_session_keeps_working_after_its_messages_expire(folder, memory, monkeypatch):
    event_class = pytest.importorskip("google.adk.events").Event
    session = pytest.importorskip("google.adk.sessions").Session(id="chat", app_name="shop", user_id="ida")
    service_class = pytest.importorskip("mnemolog.integrations.google_adk").MnemologMemoryService

    async def add_turn(question, answer):
        for author, role, text in [("user", "user", question), ("shop", "model", answer)]:
            session.events.append(event_class(author=author, content={"role": role, "parts": [{"text": text}]}))
        service = service_class(folder, as_conversations=True)
        await service.add_session_to_memory(session)
        await service.close()

    asyncio.run(add_turn(ADDRESS["content"], "Noted."))
    expire_messages(memory, monkeypatch)
    asyncio.run(add_turn("Order a kettle.", ADDRESS_ECHO))
    messages = memory.conversation("chat", user="ida", agent="shop").messages(withdrawn=False)
    assert [message.text for message in messages] == ["Order a kettle.", ADDRESS_ECHO]


FARES = [
    {"role": "user", "content": "Tell me whenever the ferry fare changes.", "ref": "question"},
    {"role": "assistant", "content": "I will.", "ref": "answer"},
    {"role": "assistant", "content": "The fare rose to 310 kroner.", "ref": "first"},
    {"role": "assistant", "content": "Night crossings now cost half.", "ref": "second"},
    {"role": "assistant", "content": "Bicycles travel free from May.", "ref": "third"},
]


@pytest.mark.parametrize("is_erased", [False, True])
@pytest.mark.parametrize("days_until_first", [0, 20])
def test_follow_ups_are_stored_after_the_question_has_expired(memory, chat, monkeypatch, days_until_first, is_erased):
    question, _ = chat.sync(FARES[:2], store=True)
    pass_days(monkeypatch, days_until_first)
    chat.sync(FARES[:3], store=True)
    if is_erased:
        chat.delete_message(question.id)
    pass_days(monkeypatch, 35 - days_until_first)
    memory.set_retention(message_days=30)
    assert main(["retention", "sweep"]) == 0

    assert [held.state for held in chat.sync(FARES)[3:]] == ["gone" if is_erased else "unknown"] * 2
    assert [held.state for held in chat.sync(FARES, store=True)[3:]] == ["gone" if is_erased else "stored"] * 2
    assert len(chat.messages()) == (days_until_first > 0) + (0 if is_erased else 2)


def test_an_old_reply_between_expired_replies_is_not_stored_as_a_follow_up(memory, chat, monkeypatch):
    chat.sync([*FARES[:2], FARES[3]], store=True)
    expire_messages(memory, monkeypatch)
    assert [held.state for held in chat.sync(FARES, store=True)] == ["gone"] * 4 + ["stored"]


def test_a_restore_distinguishes_expired_from_erased_messages(folder, tmp_path, monkeypatch):
    backup, erasures, restored = (str(tmp_path / name) for name in ("backup.tar", "list", "restored"))
    with Memory(folder) as memory:
        chat = memory.conversation("chat", user="ida")
        _, locker = chat.sync([ADDRESS, LOCKER], store=True)
        assert main(["backup", backup]) == 0
        chat.delete_message(locker.id)
        expire_messages(memory, monkeypatch)
    assert main(["erasures", "list", erasures]) == 0
    assert main(["restore", backup, "--erasures", erasures, "--data", restored]) == 0

    with Memory(restored) as memory:
        chat = memory.conversation("chat", user="ida")
        assert not is_withdrawn(chat, [ADDRESS, LOCKER])
        assert is_withdrawn(chat, [ADDRESS, LOCKER], LOCKER_ECHO)
    assert main(["audit", "verify", "--data", restored]) == 0


def test_export_and_import_distinguish_expired_from_erased_messages(memory, chat, monkeypatch):
    _, locker = chat.sync([ADDRESS, LOCKER], store=True)
    chat.delete_message(locker.id)
    expire_messages(memory, monkeypatch)
    memory.import_person(memory.export(user="ida"), user="moved")

    with Memory(":memory:") as destination:
        destination.import_person(memory.export(user="moved"))
        moved = destination.conversation("chat", user="moved")
        assert not is_withdrawn(moved, [ADDRESS, LOCKER])
        assert is_withdrawn(moved, [ADDRESS, LOCKER], LOCKER_ECHO)


def test_an_expiry_at_the_source_does_not_hide_an_erasure_at_the_destination(memory, chat, monkeypatch):
    chat.sync([LOCKER], store=True)
    early = memory.export(user="ida")
    early["messages"] = [row for row in early["messages"] if row["group"] != SYNC_MARKERS]
    expire_messages(memory, monkeypatch)

    with Memory(":memory:") as destination:
        destination.import_person(early)
        destination.import_person(memory.export(user="ida"))
        moved = destination.conversation("chat", user="ida")
        moved.delete_message(moved.messages()[0].id)
        assert is_withdrawn(moved, [LOCKER], LOCKER_ECHO)
