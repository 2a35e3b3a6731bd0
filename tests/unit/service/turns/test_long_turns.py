"""A step in a long turn reads no more rows than in a short one, and is checked and retried the same way."""

import pytest

from mnemolog.client import Invalid, turns
from mnemolog.projections.provenance import Provenance
from mnemolog.service.turns import pairs
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit
SECRET = "The vault code is 58213-QX."


def run_steps(turn, call_ids):
    results = []
    for call_id in call_ids:
        turn.finish(call_tool(call_id))
        results.append(turn.add_result(turn.calls[0], "Fine."))
    return results


@pytest.mark.parametrize("key", ["1", None])
def test_rows_read_per_step_do_not_grow_with_the_length_of_the_turn(talk, monkeypatch, key):
    counts = []

    def count_rows(owner, name):
        read = getattr(owner, name)

        async def counting(*arguments):
            rows = await read(*arguments)
            counts[-1] += len(rows)
            return rows

        monkeypatch.setattr(owner, name, counting)

    turn = talk.begin_turn("Go.", idempotency_key=key)
    for owner, name in ((pairs, "read_later"), (pairs, "read_before"), (Provenance, "read_messages")):
        count_rows(owner, name)
    for number in range(16):
        counts.append(0)
        run_steps(turn, [f"c{number}"])
    assert counts[-1] == counts[8] < 20


@pytest.mark.parametrize("call_id", ["call_0", None])
def test_calls_without_unique_ids_are_kept_separate(talk, call_id):
    turn = talk.begin_turn("Go.", idempotency_key="1")
    for order in range(9):
        turn.finish(call_tool(call_id, order=order))
        turn.add_result(turn.calls[0], "Fine.")
    retry = talk.begin_turn("Go.", idempotency_key="1")
    assert (str(retry.messages).count("returned: Fine."), retry.calls) == (9, [])


def test_a_repeated_call_with_the_same_id_is_a_separate_step(talk):
    turn = talk.begin_turn("Poll.", idempotency_key="1")
    for number in range(8):
        turn.finish(call_tool("call_0"))
        turn.add_result(turn.calls[0], f"State {number}.")
    prompt = talk.begin_turn("Poll.", idempotency_key="1").messages[-1]["content"]
    assert prompt.count('track({"order": 7}) returned: State') == 8


def test_an_early_step_is_stored_once_however_late_it_is_retried(talk):
    turn = talk.begin_turn("Go.", idempotency_key="1")
    results = run_steps(turn, [f"c{number}" for number in range(9)])
    assert run_steps(talk.begin_turn("Go.", idempotency_key="1"), ["c0", "c8"]) == [results[0], results[8]]
    assert len(talk.messages(limit=100)) == 19
    with pytest.raises(Invalid, match="no call 'c9'"):
        talk.add_results(turn, {"c9": "Fine."})


@pytest.mark.parametrize("way", ["erase", "undo"])
def test_a_step_that_repeats_an_undone_or_erased_early_result_is_withdrawn(ann, talk, way):
    turn = talk.begin_turn("Go.")
    step = turn.finish(call_tool("first"))
    secret = turn.add_result(turn.calls[0], SECRET)
    (after, *_) = run_steps(turn, [f"c{number}" for number in range(9)])
    if way == "erase":
        talk.delete_message(secret.id)
    else:
        ann.undo(conversation="shop", since=step.created, until=after.created).apply()

    run_steps(turn, ["harmless"])
    assert turn.finish(call_tool("last", SECRET)).withdrawn


def test_a_step_sends_only_recent_texts_but_is_withdrawn_if_an_older_one_is_erased(talk):
    turn = talk.begin_turn("Go.", idempotency_key="1")
    results = []
    for number in range(8):
        turn.finish(call_tool(f"c{number}"))
        results.append(turn.add_result(turn.calls[0], "Fine. " * 5_000))
    step, answer = (
        len(turns.finish(turn, reply, name="shop").encoded_arguments) for reply in (call_tool("c"), "Done.")
    )
    assert step < 70_000
    assert answer > 240_000

    talk.delete_message(results[0].id)
    assert turn.finish(call_tool("late")).withdrawn
    assert not talk.begin_turn("Go.", idempotency_key="1").finish(call_tool("again")).withdrawn


def test_a_retry_shows_turn_results_in_full_but_truncates_results_added_separately(talk):
    shown, listed = ("".join(f"{name} {number}\n" for number in range(3_000)) for name in ("shown", "listed"))
    turn = talk.begin_turn("Go.", idempotency_key="1")
    turn.finish(call_tool("c1"))
    turn.add_result(turn.calls[0], shown)
    turn.finish(call_tool("c2"))
    talk.add_results(turn, {"c2": listed})

    prompt = talk.begin_turn("Go.", idempotency_key="1").messages[-1]["content"]
    assert shown.replace("\n", "\\n") in prompt
    assert 0 < prompt.count("listed") < 1_000


def end_reply(words, reason):
    return {"choices": [{"message": {"role": "assistant", "content": words}, "finish_reason": reason}]}


def test_failed_replies_are_dropped_from_the_history_but_paused_ones_are_kept(talk):
    turn = talk.begin_turn("Well?")
    turn.finish(end_reply("The fee is 1", "error"))
    turn.finish(end_reply("I am searching.", "pause_turn"))
    turn.finish("It costs 120.")
    talk.begin_turn("And abroad?").finish(end_reply("Abroad it", "error"))

    answers = [message["content"] for message in talk.begin_turn("Go on.").messages if message["role"] == "assistant"]
    assert answers == ["I am searching.\n\nIt costs 120."]


@pytest.mark.parametrize("reason", ["error", "pause_turn"])
def test_an_unfinished_reply_does_not_complete_a_pending_call(talk, reason):
    turn = talk.begin_turn("Go.", idempotency_key="1")
    turn.finish(call_tool("c1"))
    turn.finish(end_reply("One mo", reason))
    assert [call.id for call in talk.begin_turn("Go.", idempotency_key="1").calls] == ["c1"]
