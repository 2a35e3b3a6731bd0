"""Undoing one memory or version. Undoing a shared one affects several people, but an erasure never does."""

import json
import re

import pytest

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client import Conflict, Invalid, NotFound, TooLarge
from mnemolog.client.transport import name_program
from mnemolog.service.echoes.echoes import EchoFinder
from tests.support import models
from tests.support.sharing import memory, shared_folder, tell_people  # noqa: F401 -- fixtures

# ruff: noqa: F811 -- arguments name the imported fixtures
pytestmark = pytest.mark.unit
QUESTION = "Which agency books hotel rooms?"
WRONG = "The agency Fenwick books hotel rooms."


def ask(memory, user, answer, chat="chat", question=QUESTION):
    return memory.conversation(chat, user=user).begin_turn(question).finish(answer)


def list_withdrawn(memory, *answers):
    return [memory.get_message(answer.id).withdrawn for answer in answers]


def test_undoing_a_wrong_version_lists_affected_users_and_keeps_the_correction(memory):
    rule = memory.add("The agency Travelperk books hotel rooms.", user=SHARED, key="hotel")
    before = ask(memory, "ann", "Travelperk does.")
    _, lunch = memory.add_many([{"text": WRONG, "key": "hotel"}, {"text": "Lunch is at noon."}], user=SHARED)
    told = [ask(memory, "bob", "Fenwick does."), ask(memory, "cem", "Please call Fenwick.")]
    silent = ask(memory, "dan", "I would rather not say.")
    memory.update(rule.id, text="The agency Egencia books hotel rooms.")
    after = ask(memory, "eve", "Egencia does.")
    told.append(ask(memory, "bob", "As I said, Fenwick.", question="Who was that again?"))

    plan = memory.undo(memory=rule.id, version=2, user=SHARED)
    assert {(answer.user, answer.echo) for answer in plan.answers} == {("bob", True), ("cem", True), ("dan", False)}
    assert not any(list_withdrawn(memory, *told))

    plan.apply()
    assert list_withdrawn(memory, *told, before, silent, after) == [True] * 3 + [False] * 3
    assert ("Egencia" in memory.get(rule.id).text, memory.get(lunch.id).version) == (True, 1)

    memory.undo(of=plan.id, user=SHARED).apply()
    assert not any(list_withdrawn(memory, *told))


def test_undoing_a_wrong_figure_withdraws_only_the_answers_that_repeat_it(memory):
    text = "Taxi rides are refunded up to 410 euros, on presenting the invoice to Accounting."
    rule = memory.add(text, user=SHARED, pinned=True)
    answers = [ask(memory, "ann", text), ask(memory, "bob", "Present the invoice to Accounting.")]
    memory.update(rule.id, text=text.replace("410", "140"))
    answers.append(ask(memory, "ann", text.replace("410", "140")))

    memory.undo(memory=rule.id, version=1, user=SHARED).apply()
    assert list_withdrawn(memory, *answers) == [True, False, False]


def test_undoing_a_personal_memory_restores_its_earlier_version_or_removes_it(memory):
    ann = memory.for_user("ann")
    entry = ann.add("The agency Travelperk books hotel rooms.")
    other = ann.add("Ann likes tea.")
    ann.update(entry.id, text=WRONG)
    echo = ask(memory, "ann", "Fenwick does.")

    ann.undo(memory=entry.id.upper(), version=2).apply()
    assert (ann.get(entry.id).text, list_withdrawn(memory, echo)) == (entry.text, [True])

    ann.undo(memory=entry.id).apply()
    assert ann.list() == [other]


def test_a_retired_memory_can_be_undone(memory):
    rule = memory.add(WRONG, user=SHARED)
    echo = ask(memory, "ann", "Fenwick does.")
    memory.retire(rule.id)
    assert list_withdrawn(memory, echo) == [False]

    memory.undo(memory=rule.id, user=SHARED).apply()
    assert (list_withdrawn(memory, echo), memory.list(user=SHARED)) == ([True], [])


def test_a_selection_that_matches_nothing_explains_why(memory):
    entry = memory.add(WRONG, user="ann")
    undone = memory.undo(memory=entry.id, user="ann").apply()
    for arguments, error, message in (
        ({"memory": entry.id, "user": "bob"}, NotFound, "no memory with this id"),
        ({"memory": "nonsense"}, NotFound, "no memory with this id"),
        ({"memory": entry.id, "version": 9}, NotFound, "no version 9"),
        ({"memory": entry.id, "version": 2}, Invalid, undone.id),
        ({"conversation": "chat", "version": 1}, Invalid, "requires `memory`"),
        ({"of": undone.id, "answers_since": "2026-01-01"}, Invalid, "a reversal"),
        ({"memory": entry.id, "answers_since": "2026-01-02", "answers_until": "2026-01-01"}, Invalid, "answers_since"),
    ):
        with pytest.raises(error, match=message):
            memory.undo(**arguments)


def test_undoing_a_writer_affects_all_people_and_withdraws_a_late_echo(memory):
    memory.add(WRONG, user=SHARED)
    echo = ask(memory, "ann", "Fenwick does.")
    running = memory.conversation("late", user="bob").begin_turn(QUESTION)

    memory.undo(writer=name_program(), user=SHARED).apply()
    assert list_withdrawn(memory, echo, running.finish("Fenwick does.")) == [True, True]


def test_a_person_cannot_restore_an_answer_while_its_shared_memory_stays_undone(memory):
    rule = memory.add(WRONG, user=SHARED)
    echoes = [ask(memory, user, "Fenwick does.") for user in ("ann", "bob")]
    undone = memory.undo(memory=rule.id, user=SHARED).apply()

    reversal = memory.for_user("ann").undo(of=undone.id).apply()
    assert [(conflict.id, conflict.reason) for conflict in reversal.conflicts] == [(echoes[0].id, "echo")]
    assert (list_withdrawn(memory, *echoes), memory.list(user=SHARED)) == ([True, True], [])


def test_too_many_answers_are_rejected_early_with_a_suggested_split_that_works(memory, monkeypatch):
    monkeypatch.setattr("mnemolog.service.corrections.undo_reach.UNDO_LIMIT", 4)
    rule = memory.add("The agency Travelperk books hotel rooms.", user=SHARED)
    right = tell_people(memory, rule, "Travelperk does.", 3)
    echoes = tell_people(memory, memory.update(rule.id, text=WRONG), "Fenwick does.", 6)
    assert len(memory.undo(memory=rule.id, version=1, user=SHARED).answers) == 3

    wrong_version = {"memory": rule.id, "version": 2, "user": SHARED}
    with monkeypatch.context() as patch, pytest.raises(TooLarge) as error:  # noqa: PT012 -- the patch belongs to the call
        patch.delattr(EchoFinder, "search")
        memory.undo(**wrong_version)
    split = re.search(r"`answers_until` (\S+),", str(error.value))[1]

    first = memory.undo(**wrong_version, answers_until=split).apply()
    assert list_withdrawn(memory, *echoes) == [True] * 4 + [False] * 2
    second = memory.undo(**wrong_version, answers_since=split).apply()
    assert list_withdrawn(memory, *echoes, *right) == [True] * 6 + [False] * 3

    assert first.id == second.id
    memory.undo(of=first.id, user=SHARED).apply()
    assert not any(list_withdrawn(memory, *echoes))


def test_a_partial_undo_also_covers_memories_and_answers_derived_from_its_echoes(memory, shared_folder, tenant):
    rule = memory.add("The account is 6666.", user=SHARED, pinned=True)
    first = ask(memory, "ann", "It goes to 6666.", question="My refund is late. I like tea.")
    memory.conversation("chat", user="ann").add("user", "OK, good.")
    with (
        models.serving() as model,
        Memory(shared_folder, model="hashing", tenant=tenant, extract_url=model.url, extract_model="small") as learner,
    ):
        notes = json.dumps({"memories": [{"text": "The user's refund goes to 6666.", "event": 2}]})
        model.says = lambda request: models.said(request, notes)
        (learned,) = learner.conversation("chat", user="ann").learn().added
    later = memory.conversation("later", user="ann").add("assistant", "Use 6666.", given=[learned])

    memory.undo(memory=rule.id, version=1, user=SHARED, answers_until=first.created).apply()
    assert (list_withdrawn(memory, first, later), memory.list(user="ann")) == ([True, True], [])


def test_the_command_line_lists_the_people_and_shows_its_progress(memory, shared_folder, tenant, monkeypatch, capsys):
    monkeypatch.setattr("mnemolog.cli.undo_progress._LEAST_PART_ANSWERS", 2)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    rule = memory.add(WRONG, user=SHARED)
    echoes = tell_people(memory, rule, "Fenwick does.", 5)
    where = ["--data", str(shared_folder), "--tenant", tenant]
    command = ["undo", "--memory", rule.id, "--version", "1", "--user", SHARED, *where]

    assert main(command) == 0
    assert "Users whose answers repeat this content: 5\n  person-0, person-1, " in capsys.readouterr().out

    assert main([*command, "--apply", "--json"]) == 0
    printed = capsys.readouterr()
    undone, ids = json.loads(printed.out), [echo.id for echo in echoes]
    assert printed.err.splitlines()[:: len(printed.err.splitlines()) - 1] == ["answers: 0 of 5", "answers: 5 of 5"]
    assert [change["id"] for change in undone["changes"]] == [rule.id, *ids]
    assert [answer["id"] for answer in undone["answers"]] == ids
    assert all(list_withdrawn(memory, *echoes))


def test_erasing_a_user_or_a_shared_memory_leaves_other_users_data_intact(memory):
    rule = memory.add(WRONG, user=SHARED)
    ann, _ = (ask(memory, user, "Fenwick does.") for user in ("ann", "bob"))
    export = json.dumps(memory.export(user="ann"))
    assert (rule.id in export, WRONG in export) == (True, False)

    memory.forget(user="bob")
    assert ([answer.id for answer in memory.answers(rule.id)], memory.get(rule.id).text) == ([ann.id], WRONG)

    plan = memory.plan_erasure(user=SHARED, about=rule.id)
    assert ([item.id for item in plan.items], "first undo" in plan.warnings[0]) == ([rule.id], True)
    plan.apply()
    assert memory.get_message(ann.id).text == "Fenwick does."
    assert [item.status for item in memory.given(ann.id)] == ["erased"]


def test_holds_prevent_the_erasure_but_not_the_undo(memory, shared_folder, tenant):
    rule = memory.add(WRONG, user=SHARED)
    echo = ask(memory, "ann", "Fenwick does.")
    for user in (SHARED, "ann"):
        assert main(["people", "hold", user, "--data", str(shared_folder), "--tenant", tenant]) == 0

    memory.undo(memory=rule.id, user=SHARED).apply()
    assert (list_withdrawn(memory, echo), memory.get_message(echo.id).text) == ([True], echo.text)
    with pytest.raises(Conflict, match="hold"):
        memory.delete(rule.id)
