"""A tool's result is stored in full, is covered by undos and erasures, and leaves a record when it is removed."""

import asyncio
import itertools
import json
import sqlite3
from contextlib import closing

import numpy as np
import pytest

from mnemolog import SHARED, Memory
from mnemolog.client.importer import import_items, read_exports
from mnemolog.domain.chat.model_apis.results import format_result
from mnemolog.service.corrections.erasure_plans import ErasurePlans
from mnemolog.service.turns.use_cases import warn_of_hidden_calls
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
CARD, FACT = "4111222233334444", "Takes warfarin pills every morning."
NO_CONTEXT = {"where": {"topic": "none"}}


def use_tool(turn, result, call_id="c1", **arguments):
    turn.finish(call_tool(call_id, **arguments))
    return turn.add_result(turn.calls[0], result)


def test_a_late_retry_does_not_offer_a_call_that_the_user_may_have_cancelled(talk):
    turn = talk.begin_turn("Close my account.", idempotency_key="1")
    turn.finish(call_tool("c1"))
    assert talk.begin_turn("Close my account.", idempotency_key="1").calls == turn.calls != []

    talk.begin_turn("Wait, I want to keep it!")
    retry = talk.begin_turn("Close my account.", idempotency_key="1")
    assert (retry.calls, "has no stored result" in str(retry.messages)) == ([], True)
    assert talk.regenerate(turn.question.id).calls == turn.calls


@pytest.mark.parametrize(
    ("card", "result", "line"),
    [
        (CARD, f"Charged {CARD}.", "a tool has run; the details are erased"),
        (CARD, None, "a tool may have run; the details are erased"),
        (CARD, "Charged.", "a tool returned: Charged."),
        ("saved", f"Charged {CARD}.", 'track({"card": "saved"}) has run; the details are erased'),
    ],
)
def test_an_erasure_keeps_the_record_that_a_tool_has_run(ann, talk, card, result, line):
    turn = talk.begin_turn("Pay my bill.")
    turn.finish(call_tool("c1", card=card))
    if result:
        turn.add_result(turn.calls[0], result)
    count = len(talk.messages())

    plan = ann.plan_erasure(containing=CARD)
    plan.apply()
    plan.apply()
    assert len(talk.messages()) == count - len(plan.items)
    for later in (talk.regenerate(turn.question.id), talk.begin_turn("Well?")):
        assert (later.calls, str(later.messages).count(line), CARD in str(later.messages)) == ([], 1, False)


def test_an_erasure_that_is_retried_after_a_crash_leaves_one_record(ann, talk, monkeypatch):
    async def erase_nothing(*_):
        pass

    use_tool(talk.begin_turn("Pay my bill."), CARD, card=CARD)
    with monkeypatch.context() as patch:
        patch.setattr(ErasurePlans, "_erase", erase_nothing)
        ann.plan_erasure(containing=CARD).apply()
    assert "erased" not in str(talk.begin_turn("Well?").messages)

    ann.plan_erasure(containing=CARD).apply()
    assert str(talk.begin_turn("And now?").messages).count("a tool has run") == 1


@pytest.mark.parametrize("texts", [[CARD], ["Charged", CARD]], ids=["together", "one by one"])
def test_a_session_of_the_agents_sdk_keeps_the_record_of_an_erased_call(memory, ann, tenant, texts):
    adapter = pytest.importorskip("mnemolog.integrations.openai_agents", exc_type=ImportError)
    session = adapter.MnemologSession("shop", user=tenant, memory=memory)
    call = {"type": "function_call", "call_id": "c1", "name": "pay", "arguments": json.dumps({"card": CARD})}
    result = {"type": "function_call_output", "call_id": "c1", "output": f"Charged {CARD}."}
    asyncio.run(session.add_items([{"role": "user", "content": "Pay my bill."}, call, result]))

    for text in texts:
        ann.plan_erasure(containing=text).apply()
    items = str(asyncio.run(session.get_items()))
    assert (items.count("a tool has run"), CARD in items) == (1, False)


def test_a_call_whose_result_is_erased_stays_closed_after_an_import(memory, ann, talk, tenant, tmp_path):
    use_tool(talk.begin_turn("Pay my bill."), CARD)
    ann.plan_erasure(containing=CARD).apply()
    (tmp_path / "export.json").write_text(json.dumps(memory.export(user=tenant)))
    import_items(memory, read_exports([tmp_path / "export.json"]), user=f"new-{tenant}")

    copy = memory.conversation("shop", user=f"new-{tenant}")
    again = copy.regenerate(copy.messages()[0].id)
    assert (again.calls, str(again.messages).count("has run")) == ([], 1)


def test_erasing_a_question_removes_its_whole_turn_from_the_prompt(ann, talk):
    use_tool(talk.begin_turn(f"Pay with {CARD}."), CARD, card=CARD)
    ann.plan_erasure(containing=CARD).apply()
    assert talk.begin_turn("Well?").messages == [{"role": "user", "content": "Well?"}]


def test_the_recent_option_warns_once_if_it_omits_a_tool_call(talk, caplog):
    warn_of_hidden_calls.cache_clear()
    talk.begin_turn("Hello.", recent=10).finish("Hi.")
    use_tool(talk.begin_turn("Refund order 7.", recent=10), "Paid.")
    for options in ({}, {"recent": 0}, {"recent": 1}):
        talk.begin_turn("Well?", **options)
    assert "`recent`" not in caplog.text

    for _ in range(2):
        talk.begin_turn("Well?", recent=10)
    assert caplog.text.count("`recent`") == 1


def test_an_undo_lists_the_calls_that_follow_an_echo_in_its_chat(ann, talk):
    rule = ann.add("Broken vases are compensated in full with no receipt needed.", pinned=True)
    use_tool(talk.begin_turn("Where is order 7?", **NO_CONTEXT), "Here.", "before")
    talk.begin_turn("It is damaged.").finish("Broken vases are compensated in full, no receipt needed. Shall I?")
    use_tool(talk.begin_turn("Yes, please.", **NO_CONTEXT), "Paid.", "after")
    use_tool(ann.conversation("other").begin_turn("Hello.", **NO_CONTEXT), "Here.", "elsewhere")
    assert [action.call for action in ann.undo(memory=rule.id).actions] == ["after"]


@pytest.mark.parametrize("wrap", [list, iter, repr, lambda hits: {"found": hits[0]}])
@pytest.mark.parametrize("kind", ["memory", "message"])
@pytest.mark.parametrize("erases", [False, True])
def test_undo_and_erasure_also_apply_to_search_hits_returned_by_a_tool(ann, talk, kind, wrap, erases):
    source = ann.add(FACT, conversation="old") if kind == "memory" else ann.conversation("old").add("user", FACT)
    hits = (ann.search if kind == "memory" else ann.search_messages)("pills every morning")
    turn = talk.begin_turn("Is aspirin safe?", **NO_CONTEXT)
    assert FACT in use_tool(turn, wrap([*hits])).text
    turn.finish("No: you take warfarin pills every morning.")

    (ann.plan_erasure(about=source.id) if erases else ann.undo(conversation="old")).apply()
    prompt = str(talk.begin_turn("Thanks.").messages)
    assert ("warfarin" in prompt, "has run" in prompt) == (False, True)


def test_a_hit_that_is_erased_while_its_tool_runs_is_withdrawn(ann, talk):
    source = ann.add(FACT)
    turn, hits = talk.begin_turn("Is aspirin safe?", **NO_CONTEXT), ann.search("pills every morning")
    ann.plan_erasure(about=source.id).apply()
    assert use_tool(turn, hits).withdrawn
    assert "warfarin" not in str(turn.messages)


def test_a_tool_result_with_a_shared_memory_is_withdrawn_when_that_memory_is_undone():
    with Memory(":memory:", model="hashing", settings={"shared": True}) as memory:
        rule = memory.add("Broken vases are compensated in full.", user=SHARED)
        talk = memory.conversation("shop", user="ann")
        turn = talk.begin_turn("Are broken vases compensated in full?", **NO_CONTEXT)
        use_tool(turn, memory.search("vases", user=SHARED))
        use_tool(turn, memory.add("Opens at nine.", user="shop"), "c2")

        memory.undo(memory=rule.id, user=SHARED).apply()
        assert [message.withdrawn for message in talk.messages() if message.role == "tool"] == [True, False]


@pytest.mark.parametrize(("size", "is_whole"), [(1_048_000, True), (1_048_500, False)])
def test_a_result_is_truncated_only_if_it_would_be_rejected(talk, size, is_whole):
    text = "row " * (size // 4)
    turn = talk.begin_turn("Go.", idempotency_key="1")
    stored = use_tool(turn, text)
    assert talk.add_results(turn, {"c1": text})[0].id == stored.id
    assert [message.text == text for message in (stored, talk.add("tool", text))] == [is_whole] * 2


def test_results_that_fit_into_one_request_are_not_truncated(talk):
    stored = talk.add_results(talk.begin_turn("Go."), dict.fromkeys("abc", "row " * 200_000))
    assert [len(message.text) for message in stored] == [800_000] * 3


def test_rows_and_cursors_are_stored_as_their_values():
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        assert format_result(database.execute("SELECT 7 AS id, 'ZX' AS parcel")) == '[{"id": 7, "parcel": "ZX"}]'
        assert format_result(database.execute("SELECT 7 AS id, 8 AS id").fetchone()) == '[["id", 7], ["id", 8]]'


def test_generators_and_arrays_are_stored_as_their_values():
    assert format_result([{"a": 1}.values(), {2}, np.int64(3)]) == "[[1], [2], 3]"
    assert json.loads(format_result(np.arange(2_000))) == [*range(2_000)]
    assert format_result({"a": 1}[key] for key in "ab") == '[1, "[… reading further elements failed with KeyError …]"]'
    assert "further elements are not stored" in format_result(itertools.repeat(0))
    assert "0x" not in format_result(object())


def test_a_data_frame_keeps_its_cells_and_its_index():
    pandas = pytest.importorskip("pandas")
    rows = [{"city": "Oslo", "note": "long " * 30}, {"city": "Oslo", "note": "short"}]
    frame = pandas.DataFrame(rows)
    assert json.loads(format_result(frame)) == json.loads(format_result(frame.set_index("city"))) == rows
    assert json.loads(format_result(frame.set_index("city")["note"])) == [[*row.values()] for row in rows]
