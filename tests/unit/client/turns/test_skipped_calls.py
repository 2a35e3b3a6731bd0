"""A call that was never started is reported as "has not run", unless another program may have run it."""

import asyncio
import pickle
from contextlib import nullcontext

import pytest

from mnemolog.client import NoAnswer, Turn
from mnemolog.domain.chat.call_blocks import NO_RESULT, SKIPPED
from tests.support.desk import Crash, Desk, call

pytestmark = pytest.mark.unit


def read_next_prompt(desk):
    return str(desk.talk.begin_turn("Has it been paid?", window=8_000).messages)


def pay_orders(*orders):
    """Return an Ollama reply, whose tool calls have no ids."""
    calls = [{"function": {"name": "pay", "arguments": {"order": order}}} for order in orders]
    return {"message": {"role": "assistant", "content": "", "tool_calls": calls}, "done_reason": "stop"}


@pytest.mark.parametrize("replaces", [False, True])
def test_a_stop_skips_the_remaining_calls_permanently(desk, replaces):
    turn = desk.bind(desk.talk.regenerate(desk.run(["Shall I?"]).id)) if replaces else desk.begin()
    with pytest.raises(NoAnswer, match="stopped") if replaces else nullcontext():
        desk.run([pay_orders(7, 8, 9)], [desk.pay], turn, should_stop=lambda: desk.paid)

    assert desk.talk.regenerate(turn.question.id).calls == []
    assert (desk.paid, read_next_prompt(desk).count(SKIPPED)) == ([7], 2)


@pytest.mark.parametrize(("edited_during", "skipped_count"), [("model", 2), ("tool", 1)])
def test_an_edit_skips_the_calls_that_have_not_begun(desk, edited_during, skipped_count):
    def edit(order, turn):
        desk.talk.begin_turn("No, keep it.", edits=turn.question.id)

    turn = desk.begin()
    if edited_during == "model":
        edit(7, turn)
    with pytest.raises(NoAnswer, match="edited"):
        desk.run([call("edit", "pay")], [edit, desk.pay], turn)
    assert (desk.paid, read_next_prompt(desk).count(SKIPPED)) == ([], skipped_count)


def test_a_skipped_calls_outcome_is_unknown_if_another_program_received_it(desk):
    def track(order):
        assert desk.begin().calls  # A retry with a custom loop could now run the tool and crash.
        return desk.pay(order)

    desk.run([call("track", "pay")], [track, desk.pay], should_stop=lambda: desk.paid)
    assert NO_RESULT in read_next_prompt(desk)


def test_a_skipped_calls_outcome_is_unknown_if_an_earlier_attempt_crashed(desk):
    def pay(order, idempotency_key):
        return desk.pay(order)

    desk.talk.begin_turn("Refund order 7.", idempotency_key="1").finish(pay_orders(7, 8))
    desk.run([], [pay], should_stop=lambda: desk.paid)
    assert NO_RESULT in read_next_prompt(desk)


@pytest.fixture
def cancelled(clients, tenant):
    """Return a `Desk` whose turn was cancelled during the first of two tool calls, before the payment call."""
    async_desk = Desk(*clients, tenant)
    turn, tool_tasks = async_desk.begin(), []

    async def run_and_cancel():
        async def track(order):
            tool_tasks.append(asyncio.current_task())
            running.cancel()

        running = asyncio.create_task(turn.run(lambda _turn: call("track", "pay"), [track, async_desk.pay]))
        await asyncio.wait([running])
        await asyncio.gather(*tool_tasks)

    asyncio.run(run_and_cancel())
    assert async_desk.paid == []
    return Desk(clients[0], None, tenant)


def test_only_one_of_two_retries_runs_a_keyless_call_after_a_cancellation(cancelled):
    first = cancelled.begin()
    second = Turn(pickle.loads(pickle.dumps(first)), cancelled.talk)  # noqa: S301 -- as if both had read at once
    for turn in (first, second):
        with pytest.raises(NoAnswer):
            cancelled.run([""], [cancelled.pay], turn)
    assert cancelled.paid == [7]
    assert SKIPPED not in cancelled.prompts[0]


@pytest.mark.parametrize("is_same_turn", [True, False])
def test_a_skipped_call_has_an_unknown_outcome_once_a_retry_has_started_it(cancelled, is_same_turn):
    def pay(order):
        cancelled.pay(order)
        raise Crash

    turn = cancelled.begin()
    with pytest.raises(Crash):
        cancelled.run([], [pay], turn)
    cancelled.run(["Please check."], [pay], turn if is_same_turn else None)
    assert cancelled.paid == [7]


@pytest.mark.parametrize("between", ["a loop of the program's own", "the user's next question"])
def test_a_skipped_call_is_not_run_after_another_loop_or_question_intervenes(cancelled, between):
    if between == "the user's next question":
        assert SKIPPED in read_next_prompt(cancelled)
    else:
        assert cancelled.begin().calls
    cancelled.run([call("pay", prefix="b"), "Please check."], [cancelled.pay])
    assert cancelled.paid == []
