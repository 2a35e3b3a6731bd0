"""A user's decision about a learned memory persists, whatever happens to that memory and its neighbours."""

import asyncio
import json
import uuid

import pytest
from mcp import Client

from mnemolog import Memory
from mnemolog.gateway.mcp import tools
from mnemolog.integrations._recall import find_memories
from mnemolog.integrations._shared import iter_entries, open_memory
from mnemolog.service.recall.source_filter import warn_of_uncopied_keys
from tests.support import models
from tests.support.careful_model import CarefulModel, list_texts, say
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
HOME, NEW_HOME = "The user lives at 12 Alder Row in Upper Mikabu near the harbour.", "The user lives at 5 Birch Lane."
FORGET, PARCELS = "The user asks to forget their address, Alder Row.", "The user's parcels go to 12 Alder Row."
FRENCH, ANY_LANGUAGE = "The user wants answers in French.", "The user takes back the wish for a language."
SKIPPER, NO_NICKNAME = "The user wants to be called Skipper.", "The user takes back their nickname."
CHESS = "The user plays chess."
ADDRESS, REQUEST = "I live at 12 Alder Row in Upper Mikabu near the harbour.", "Please forget my address, Alder Row."
NOTES = {
    "I live at 12": HOME,
    "I live at 5": NEW_HOME,
    "parcels": PARCELS,
    "chess": CHESS,
    "forget": (FORGET, "retraction"),
    "Skipper": (SKIPPER, "wish"),
    "nickname": (NO_NICKNAME, "retraction"),
    "in French": (FRENCH, "wish"),
    "Any language": (ANY_LANGUAGE, "retraction"),
}
PUBLIC = {"private": {"$ne": True}}


@pytest.fixture(scope="module")
def memory():
    with models.serving() as served:
        served.says = CarefulModel(
            NOTES, [(HOME, FORGET), (ADDRESS, FORGET), (HOME, NEW_HOME), (FRENCH, ANY_LANGUAGE), (SKIPPER, NO_NICKNAME)]
        )
        settings = {"learn_metadata": "private, project"}
        with Memory(
            ":memory:", model="hashing", extract_url=served.url, extract_model="m", settings=settings
        ) as opened:
            yield opened


@pytest.fixture
def name():
    return uuid.uuid4().hex


@pytest.fixture
def person(memory, name):
    return memory.for_user(name)


def recall(person, **options):
    return person.context("Where do I live? At Alder Row?", **options).text


def take_turn(person, chat, question, answer="Noted.", **options):
    turn = person.conversation(chat).begin_turn(question, **options)
    return turn.question, turn.finish(answer)


def tell(person, chat, text, **metadata):
    person.conversation(chat).add("user", text, metadata=metadata)
    return person.conversation(chat).learn().added


@pytest.mark.parametrize("erased", ["fact", "request", "request's chat"])
def test_a_forgotten_statement_stays_hidden_after_a_memory_is_erased_even_in_an_export(memory, person, name, erased):
    (fact,) = say(person, "home", ADDRESS, "Alder Row is nice.").added
    (request,) = say(person, "request", REQUEST).added
    if erased == "request's chat":
        person.conversation("request").delete()
    else:
        person.delete(fact.id if erased == "fact" else request.id)
    memory.import_person(person.export(), user=f"copy of {name}")
    assert "Alder" not in recall(person) + recall(memory.for_user(f"copy of {name}"))


def test_a_forget_request_has_no_effect_while_it_is_undone(person):
    (fact,) = say(person, "home", ADDRESS).added
    say(person, "request", REQUEST)
    person.delete(fact.id)

    undo = person.undo(conversation="request").apply()
    assert ADDRESS in recall(person)
    person.undo(of=undo.id).apply()
    assert ADDRESS not in recall(person)


def test_a_statement_stays_outdated_when_its_correction_is_deleted(person):
    say(person, "home", ADDRESS)
    person.delete(say(person, "moved", "I live at 5 Birch Lane.").added[0].id)
    assert f"(outdated): {ADDRESS}" in recall(person)


@pytest.mark.parametrize("later_messages", [0, 210], ids=["one command", "several"])
def test_an_edit_retires_only_facts_learned_from_its_abandoned_messages(person, later_messages):
    chat = person.conversation("home")
    take_turn(person, "home", ADDRESS)
    typo, _ = take_turn(person, "home", "I play chess.")
    for entry in chat.learn().added:
        person.update(entry.id, metadata={"checked": True})
    for _ in range(later_messages // 70):
        chat.add_many([{"role": "user", "text": "Go on."}] * 70)

    take_turn(person, "home", "I play checkers.", edits=typo.id)
    assert list_texts(person) == [HOME]
    chat.learn()
    assert list_texts(person) == [HOME]


def test_metadata_protects_a_memory_from_replacement_but_not_from_an_undo(person):
    for entry in say(person, "first", ADDRESS, "Noted.", "Always answer in French.").added:
        person.update(entry.id, metadata={"checked": True})
    assert say(person, "second", "I live at 5 Birch Lane.", "Noted.", "Any language is fine.").replaced == []

    assert person.undo(conversation="first").apply().conflicts == []
    assert list_texts(person, retired=True) == [HOME, FRENCH]


def test_metadata_does_not_protect_a_memory_from_a_request_to_forget(person):
    person.update(say(person, "home", ADDRESS).added[0].id, metadata={"checked": True})
    person.update(say(person, "request", REQUEST).added[0].id, metadata={"seen": True})
    assert "Alder" not in recall(person)

    undo = person.undo(conversation="request").apply()
    assert [(entry.text, entry.metadata) for entry in person.list()] == [(HOME, {"checked": True})]
    person.undo(of=undo.id).apply()
    assert "Alder" not in recall(person)


def test_turns_that_set_and_revoke_a_preference_both_stay_recallable(person):
    say(person, "first", "Always answer in French. My lamp is broken.", "The lamp's return code is RT-5521.")
    chat = person.conversation("second")
    chat.begin_turn("Any language is fine. Book the lamp's repair.").finish("No answers in French. Repair: Monday.")
    chat.learn()

    text = person.context("The return code and the repair of my lamp?", threshold=0).text
    assert [part for part in ("RT-5521", "Book the", "Repair: Monday") if part not in text] == []


@pytest.mark.parametrize(
    ("question", "answer", "stays"),
    [
        ("What do you know about me?", "You want me to call you Skipper.", False),
        ("When does the ferry leave?", "At nine, Skipper.", True),
    ],
)
def test_an_answer_that_restates_a_forgotten_preference_is_hidden_and_one_that_follows_it_stays(
    person, question, answer, stays
):
    def is_recalled():
        return answer in [item.text for item in person.context(f"{question} {answer}", threshold=0).items]

    say(person, "first", "Always call me Skipper.")
    person.conversation("second").begin_turn(question).finish(answer)
    assert is_recalled()

    say(person, "third", "Forget my nickname.")
    assert is_recalled() is stays


def test_a_contexts_filter_also_applies_to_the_sources_of_a_memory(person):
    (entry,) = tell(person, "home", ADDRESS, channel="clinic")
    assert entry.metadata == {}
    assert "Alder" not in recall(person, where={"channel": {"$ne": "clinic"}})
    assert HOME in recall(person, where={"channel": {"$ne": "shop"}})


@pytest.mark.parametrize(
    ("first", "second", "where"),
    [
        ({"private": False}, {"private": True}, {"private": False}),
        ({"level": 1}, {"level": 5}, {"level": {"$lte": 2}}),
        ({"audience": "public"}, None, {"audience": "public"}),
        ({"acl": {"private": False}}, {"acl": {"private": True}}, {"acl.private": {"$ne": True}}),
        ({"acl": {"level": "public"}}, {"acl": {"level": "private"}}, {"acl.level": "public"}),
        ({"acl.teams": ["a", "b"]}, {"acl.teams": ["b"]}, {"$or": [{"acl.teams": "a"}, {"open": True}]}),
    ],
)
def test_a_memory_of_two_messages_passes_a_filter_only_if_both_do(tmp_path, first, second, where):
    note = "The user has cancer in Bergen."
    with models.serving() as model, Memory(tmp_path, model="hashing", extract_url=model.url, extract_model="m") as both:
        model.says = lambda request: models.said(request, json.dumps({"memories": [note]}))
        for user, metadata in {"ann": second, "bob": first}.items():
            chat = both.conversation("health", user=user)
            chat.add("user", "I visit Bergen.", metadata=first)
            chat.add("user", "I have cancer.", metadata=metadata)
            assert [entry.text for entry in chat.learn().added] == [note]

        def find(user):
            context = both.context("Bergen", user=user, where=where, threshold=0)
            found = [*both.list(user=user, where=where), *both.search("Bergen", user=user, where=where)]
            return note in context.text, len(found)

        assert (find("bob"), find("ann")) == ((True, 2), (False, 0))
        (mixed,) = both.list(user="ann")
        both.update(mixed.id, metadata=mixed.metadata | {"checked": True})
        assert find("ann") == (False, 0)


def test_a_memory_of_two_messages_is_found_by_what_both_have_and_erased_by_what_either_had(tmp_path):
    with models.serving() as model, Memory(tmp_path, model="hashing", extract_url=model.url, extract_model="m") as both:
        model.says = lambda request: models.said(request, json.dumps({"memories": ["The user has cancer in Bergen."]}))
        chat = both.conversation("health", user="ann")
        chat.add("user", "I visit Bergen.", metadata={"tags": ["a", "b"], "level": 1})
        chat.add("user", "I have cancer.", metadata={"tags": ["a"], "level": 5})
        (learned,) = chat.learn().added
        # This copy has no source messages, as if they had expired.
        copy = both.add(learned.text, user="bob", metadata=learned.metadata)

        assert both.list(user="bob", where={"tags": "a", "level": {"$lte": 5}}) == [copy]
        assert [item.id for item in both.plan_erasure(user="bob", where={"level": 5}).items] == [copy.id]


def test_filtering_on_metadata_that_learning_does_not_copy_warns_once(person, caplog):
    warn_of_uncopied_keys.cache_clear()
    (entry,) = tell(person, "home", ADDRESS, private=True, channel="clinic")
    recall(person, where=PUBLIC)
    recall(person, where={"channel": {"$ne": "shop"}})
    assert "MNEMOLOG_LEARN_METADATA" not in caplog.text

    for _ in range(2):
        recall(person, where={"channel": {"$ne": "clinic"}})
    assert caplog.text.count("MNEMOLOG_LEARN_METADATA") == 1

    # The warning stops once its advice is followed.
    warn_of_uncopied_keys.cache_clear()
    caplog.clear()
    person.update(entry.id, metadata={"channel": "clinic"})
    assert "Alder" not in recall(person, where={"channel": {"$ne": "clinic"}})
    assert "MNEMOLOG_LEARN_METADATA" not in caplog.text


def test_a_metadata_filter_on_a_question_also_applies_to_its_answers(person):
    _, answer = take_turn(person, "turn", ADDRESS, metadata={"channel": "clinic"})
    person.conversation("turn").regenerate(answer.id).finish("Alder Row is nice.")
    person.conversation("added").add("user", ADDRESS, metadata={"channel": "clinic"})
    person.conversation("added").add("assistant", "Alder Row is quiet.")

    assert "Alder" not in recall(person, where={"channel": {"$ne": "clinic"}}, threshold=0)
    assert recall(person, where={"channel": {"$ne": "shop"}}, threshold=0).count("Alder Row is") == 2


def test_a_metadata_filter_hides_echoes_but_not_unrelated_answers(person):
    person.add(HOME, metadata={"private": True}, pinned=True)
    take_turn(person, "echo", "Where do I live?", "At 12 Alder Row.")
    take_turn(person, "other", "Where do otters live?", "They live in rivers.")

    public = recall(person, where=PUBLIC, threshold=0)
    assert "Alder" not in public
    assert "rivers" in public


def test_marking_a_memory_private_also_hides_the_turns_that_stated_it(person):
    say(person, "first", ADDRESS, "Alder Row is nice.")
    say(person, "again", "I live at 12 Alder Row.")
    (entry,) = person.list()

    person.update(entry.id, metadata={"private": True})
    assert "Alder" not in recall(person, where=PUBLIC, threshold=0)
    person.update(entry.id, metadata={"private": False})
    assert ADDRESS in recall(person, where=PUBLIC, threshold=0)


@pytest.mark.parametrize("is_erased", [False, True])
def test_an_answer_that_took_a_forgotten_fact_from_its_own_chat_is_hidden(person, is_erased):
    (fact,) = say(person, "home", ADDRESS, "Noted.", "Where do I live?", "At 12 Alder Row.").added
    say(person, "request", REQUEST)
    if is_erased:
        person.delete(fact.id)
    assert "Alder" not in recall(person, threshold=0)


@pytest.mark.parametrize("uses_tool", [True, False])
def test_an_answer_with_no_recalled_context_is_hidden_only_if_a_tool_could_supply_the_forgotten_fact(person, uses_tool):
    say(person, "home", ADDRESS)
    turn = person.conversation("shop").begin_turn("Where does my order go?", budget=0)
    if uses_tool:
        turn.finish(call_tool("c1"))
        turn.add_result(turn.calls[0], HOME)
    turn.finish("To 12 Alder Row in Upper Mikabu.")

    say(person, "request", REQUEST)
    assert ("Alder" in recall(person, threshold=0)) != uses_tool


def test_copied_metadata_applies_in_searches_and_lists_and_does_not_count_as_an_edit(person):
    (entry,) = tell(person, "home", ADDRESS, private=True, channel="clinic")
    assert entry.metadata == {"private": True}
    assert person.list(where=PUBLIC) == person.search("Alder Row", where=PUBLIC) == []
    tell(person, "moved", "I live at 5 Birch Lane.")
    assert list_texts(person) == [NEW_HOME]


def test_a_repeat_in_another_project_does_not_replace_the_first_projects_memory(person):
    for chat, project in enumerate("aba"):
        tell(person, str(chat), ADDRESS, project=project)
    assert sorted(entry.metadata["project"] for entry in person.list()) == ["a", "b"]
    say(person, "request", REQUEST)
    assert list_texts(person) == [FORGET]


def test_an_erasure_plan_suggests_related_memories_that_learning_has_not_linked(person):
    for chat, text in enumerate([ADDRESS, "Send parcels to 12 Alder Row.", "I play chess."]):
        say(person, str(chat), text)
    plan = person.plan_erasure(about=say(person, "request", REQUEST).added[0].id)
    assert PARCELS not in [item.text for item in plan.items]
    assert {item.text: item.reason for item in plan.possible if item.kind == "memory"} == {PARCELS: "related"}
    assert "Send parcels to 12 Alder Row." in [item.text for item in plan.possible]


def test_a_fulfilled_request_to_forget_is_never_shown_to_a_model(memory, person, name):
    for chat, text in enumerate([ADDRESS, "I play chess.", REQUEST]):
        say(person, str(chat), text)
    assert FORGET in [hit.text for hit in person.search("address")]

    async def read():
        opened, _ = open_memory(memory, None)
        query = {"query": "chess at Alder Row"}
        calls = {"search_memories": query, "search_messages": query, "list_memories": {}}
        async with Client(tools.server(lambda _: tools.Connection(opened, name, "assistant"))) as client:
            results = [await client.call_tool(*call) for call in calls.items()]
        entries = [entry async for entry in iter_entries(opened, name, "assistant")]
        return [*results, entries, await find_memories(opened, query["query"], name, "assistant", 5)]

    assert [("chess" in str(found), "Alder" in str(found)) for found in asyncio.run(read())] == [(True, False)] * 5


def test_an_edit_copies_all_or_the_configured_keys_even_without_learning(tmp_path):
    settings = {"learn_metadata": "private, project"}
    with Memory(tmp_path, model="hashing") as plain, Memory(tmp_path, model="hashing", settings=settings) as copying:
        for memory, copied in [(plain, {"private": True, "trace": 1}), (copying, {"private": True})]:
            person = memory.for_user("ann")
            question, _ = take_turn(person, "home", "I live.", metadata={"private": True, "project": "a", "trace": 1})
            edit, _ = take_turn(person, "home", ADDRESS, edits=question.id, metadata={"project": "b"})
            assert edit.metadata == {"project": "b", **copied}


@pytest.mark.parametrize("way", ["delete", "retire"])
def test_a_forget_request_hides_only_the_matching_statement_after_its_memory_is_removed(person, way):
    for entry in say(person, "home", ADDRESS, "Alder Row is nice.", "I play chess.").added:
        getattr(person, way)(entry.id)
    (request,) = say(person, "request", REQUEST).retractions

    text = person.context("Do I play chess at Alder Row?", threshold=0).text
    assert ("chess" in text, "Alder" in text) == (True, False)
    assert ADDRESS in [item.text for item in person.plan_erasure(about=request.id).items]


def test_a_forget_request_repeated_after_an_undo_applies_and_survives_export(memory, person, name):
    person.delete(say(person, "home", ADDRESS).added[0].id)
    say(person, "request", REQUEST)
    person.undo(conversation="request").apply()
    assert ADDRESS in recall(person)

    older = person.export()
    say(person, "again", REQUEST)
    for export in (older, person.export(), older):
        memory.import_person(export, user=f"copy of {name}")
    assert "Alder" not in recall(person) + recall(memory.for_user(f"copy of {name}"))


@pytest.mark.parametrize("part_bytes", [1, 1_000_000])
@pytest.mark.parametrize("erased", [None, "fact", "request"])
def test_a_second_import_applies_a_request_to_forget_to_a_pinned_copy(memory, person, monkeypatch, erased, part_bytes):
    monkeypatch.setattr("mnemolog.domain.copies.export_parts.PART_BYTES", part_bytes)
    fact, _ = say(person, "home", f"{ADDRESS} I play chess.").added
    copy = memory.for_user(f"copy of {person.user}")
    memory.import_person(person.export(), user=copy.user)
    copy.update(copy.list()[0].id, pinned=True)

    (request,) = say(person, "request", REQUEST).added
    if erased:
        person.delete(fact.id if erased == "fact" else request.id)
    assert not memory.import_person(person.export(), user=copy.user).problems
    assert list_texts(copy) == list_texts(person)
    assert "Alder" not in recall(copy)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_reversing_an_undo_skips_memories_that_were_learned_again(person, is_forgotten):
    chat = person.conversation("home")
    chat.add("user", ADDRESS)
    last = chat.add("user", "I play chess.")
    chat.learn()
    undo = person.undo(conversation="home", since=last.created).apply()
    chat.learn()
    if is_forgotten:
        say(person, "request", REQUEST)

    assert [conflict.text for conflict in person.undo(of=undo.id).apply().conflicts] == [HOME]
    assert list_texts(person) == [FORGET if is_forgotten else HOME, CHESS]


@pytest.mark.parametrize("copies", [1, 2], ids=["one copy", "two copies"])
@pytest.mark.parametrize("decision", ["retire", "reword", "none"])
def test_erasing_a_repeated_fact_restores_its_earlier_copy_unless_it_was_overruled(person, decision, copies):
    say(person, "first", ADDRESS)
    for _ in range(copies):
        say(person, "again", ADDRESS)
    (latest,) = person.list()
    assert len(person.list(retired=True)) == copies

    if decision == "retire":
        person.retire(latest.id)
    elif decision == "reword":
        person.update(latest.id, text=NEW_HOME)
    person.conversation("again").delete()

    assert [entry.text for entry in person.list()] == ([HOME] if decision == "none" else [])
    assert (f"(outdated): {ADDRESS}" in recall(person)) == (decision != "none")
