"""`turn.run` and `turn.stream` run a turn to its answer without repeating an action, with either client."""

import hashlib
import json
import pickle
from functools import partial, wraps

import pytest

from mnemolog.client import Invalid, NoAnswer, Waiting
from mnemolog.domain.chat.look_ups import NOT_STORED
from tests.support.desk import Crash, Desk, call
from tests.support.turns import list_live_texts

pytestmark = pytest.mark.unit


def test_a_call_is_stored_before_it_runs_and_a_finished_turn_calls_no_model(desk):
    def refund(order, *, turn):
        assert desk.talk.messages()[-1].calls == turn.calls
        return desk.pay(order)

    answer = desk.run([call("refund"), "Done."], {"refund": refund})
    assert "Paid." in desk.prompts[1]
    assert desk.run([]).id == answer.id
    assert (desk.paid, desk.shown, len(desk.prompts)) == ([7], ["Done.", "Done."], 2)


def test_the_search_tool_needs_no_function(desk):
    fact = desk.own.conversation("spring").add("user", "The packing list is in the tin.")
    answer = desk.run([call("context", arguments='{"query": "packing list"}'), "In the tin."])
    assert [fact.text in prompt for prompt in desk.prompts] == [False, True]
    assert ([source.id for source in answer.given], desk.list_results()) == ([fact.id], [NOT_STORED])


def test_a_call_that_may_have_run_is_retried_with_the_same_key(desk):
    keys = []

    def refund(order, amount, idempotency_key):
        keys.append(idempotency_key)
        if len(keys) == 1:
            raise Crash

    with pytest.raises(Crash):
        desk.run([call("refund", arguments='{"order":7,"amount":"5 €"}')], {"refund": refund})
    answer = desk.run(["Done."], {"refund": refund})

    action = f'["{answer.question}", "refund", {{"amount": "5 \\u20ac", "order": 7}}]'
    assert keys == [hashlib.sha256(action.encode()).hexdigest()[:32]] * 2


def test_a_tool_without_an_idempotency_key_is_not_rerun_if_it_may_have_run(desk):
    def refund(order, **_others):
        desk.pay(order)
        raise Crash

    tools = {"refund": refund}
    with pytest.raises(Crash):
        desk.run([call("refund")], tools)

    with pytest.raises(NoAnswer):
        desk.run([call("refund", prefix="b"), ""], tools)
    desk.run([call("refund", arguments='{"order":7}', prefix="c"), "Please check your account."], tools)
    assert desk.paid == [7]
    assert [result.partition(":")[0] for result in desk.list_results()] == ["outcome unknown"] * 3


def test_a_superseded_call_with_an_unknown_outcome_is_not_run_again(desk):
    desk.talk.begin_turn("Refund order 7.", idempotency_key="1").finish(call("refund"))
    desk.talk.begin_turn("Hello?").finish("Yes?")
    desk.run([call("refund", prefix="b"), "Please check your account."], {"refund": desk.pay})
    assert desk.paid == []


@pytest.mark.parametrize(("way", "paid"), [("retry", []), ("regenerate", [7])])
def test_a_late_retry_cannot_repeat_a_cancelled_call(desk, way, paid):
    def refund(order, idempotency_key):
        return desk.pay(order)

    step = desk.talk.begin_turn("Refund order 7.", idempotency_key="1").finish(call("refund"))
    desk.talk.begin_turn("Wait, I want to keep it!").finish("Fine.")
    for prefix in "ab" if way == "retry" else "b":
        with pytest.raises(NoAnswer, match="no text"):
            desk.run([call("refund", prefix=prefix), ""], {"refund": refund})

    again = None if way == "retry" else desk.bind(desk.talk.regenerate(step.question))
    desk.run([call("refund", prefix="c"), "Done."], {"refund": refund}, again)
    assert desk.paid == paid


@pytest.mark.parametrize("prefix", ["a", "b"], ids=["same ids", "other ids"])
def test_only_one_of_two_concurrent_attempts_runs_a_tool_without_a_key(desk, prefix):
    first, second, tools = desk.begin(), desk.begin(), {"refund": desk.pay}
    with pytest.raises(NoAnswer, match="most_replies"):
        desk.run([call("refund")], tools, first, most_replies=1)
    with pytest.raises(NoAnswer, match="another attempt"):
        desk.run([call("refund", prefix=prefix)], tools, second)

    assert "no stored result" not in str(desk.begin().messages)
    assert (desk.run(["Done."], tools, first).text, desk.paid) == ("Done.", [7])


def test_an_abandoned_or_already_visible_attempt_does_not_block_other_attempts(desk):
    first, second, tools = desk.begin(), desk.begin(), {"track": lambda **_order: "Lost.", "refund": desk.pay}
    for turn, reply in [(first, call("track")), (second, call("track", "refund", prefix="b"))]:
        with pytest.raises(NoAnswer):
            desk.run([reply], tools, turn, most_replies=1)

    answer = desk.run([call("refund", prefix="c"), "Done."], tools, first)
    desk.run([call("track", prefix="d"), "Again."], tools, desk.bind(desk.talk.regenerate(answer.id)))
    assert (desk.paid, desk.list_results()[-1]) == ([7], "Lost.")


def test_an_exception_from_a_generator_counts_as_a_failure_of_its_tool(desk):
    def list_rows(error, order, idempotency_key):
        yield order
        if error:
            raise error

    errors = {"read": None, "fail": OSError("hunter2"), "wait": Waiting()}
    with pytest.raises(Waiting):
        desk.run([call(*errors)], {name: partial(list_rows, error) for name, error in errors.items()})
    assert desk.list_results() == ["[7]", "This failed with OSError, perhaps after it took effect."]


def test_an_asynchronous_generator_is_run(clients, tenant):
    async def list_rows(order):
        yield order

    desk = Desk(*clients, tenant)
    desk.run([call("read"), "Done."], {"read": list_rows})
    assert desk.list_results() == ["[7]"]


def test_a_blank_line_separates_the_text_of_two_replies(desk):
    spoken = call("track", prefix="b")
    spoken["choices"][0]["message"]["content"] = "One moment."
    desk.run([call("track"), spoken, call("track", prefix="c"), iter(["<think>Hm.</think>", "It is", " lost."])])
    assert "".join(desk.shown) == "One moment.\n\nIt is lost."


def test_an_exception_is_logged_and_the_model_learns_only_its_type(desk, caplog):
    def refund(order):
        raise TimeoutError(desk.pay(order) + " hunter2")

    turn = desk.begin()
    with pytest.raises(NoAnswer):
        desk.run([call("refund"), ""], {"refund": refund}, turn)
    desk.run([call("refund", prefix="b"), "Sorry."], {"refund": refund}, turn)
    assert desk.paid == [7]
    assert "TimeoutError, perhaps after it took effect" in desk.prompts[1]
    assert "hunter2" in caplog.text
    assert "hunter2" not in str([desk.prompts, desk.talk.messages()])


def test_the_model_cannot_set_arguments_that_the_program_has_bound(desk):
    bound = partial(lambda order, user, **_others: desk.pay((order, user)), user="ann")
    tools = {"bound": bound, "decorated": wraps(bound)(lambda **named: bound(**named))}  # noqa: PLW0108 -- a decorator
    unfit = ["{}", "[7]", *(json.dumps({"order": 7, name: "bob"}) for name in ("user", "turn", "idempotency_key"))]
    replies = [call(*tools, arguments=text, prefix=f"u{place}-") for place, text in enumerate(unfit)]

    desk.run([*replies, call("unknown", "decorated"), "Done."], tools)
    assert [result.partition(":")[0] for result in desk.list_results()] == ["Not run"] * 11 + ["Paid."]
    assert desk.paid == [(7, "ann")]


@pytest.mark.parametrize("way", ["retry", "regenerate"])
def test_a_call_waits_for_its_approval_while_the_others_run(desk, way):
    approved = set()

    def refund(order, idempotency_key):
        if idempotency_key not in approved:
            raise Waiting(idempotency_key)
        return desk.pay(order)

    tools, turn = {"refund": refund, "track": lambda **_order: "Lost."}, desk.begin()
    with pytest.raises(Waiting) as waiting:
        desk.run([call("refund", "track")], tools, turn)
    assert desk.list_results() == ["Lost."]

    (key,) = waiting.value.args
    approved.add(key)
    for _click in range(2):
        again = None if way == "retry" else desk.bind(desk.talk.regenerate(turn.question.id, idempotency_key=key))
        assert desk.run(["Done."], tools, again).text == "Done."
    assert (desk.list_results(), desk.paid) == (["Lost.", "Paid."], [7])


def test_a_tool_that_needs_approval_must_accept_an_idempotency_key(desk):
    def refund(order):
        raise Waiting

    with pytest.raises(Invalid, match="has no parameter `idempotency_key`"):
        desk.run([call("refund")], {"refund": refund})


BROKEN_RESPONSE = [
    {"type": "response.created", "response": {"object": "response", "status": "in_progress", "output": []}},
    {
        "type": "response.output_item.done",
        "output_index": 0,
        "item": {"type": "function_call", "call_id": "c", "name": "refund", "arguments": '{"order": 7}'},
    },
]


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (call("refund", reason="length"), "cut"),
        (call("refund", reason="content_filter"), "refused"),
        (call("refund", reason="error"), "failed"),
        (call("refund")["choices"][0]["message"], "partial"),
        (BROKEN_RESPONSE, "partial"),
        ("", "empty"),
        (call("unknown"), "limit"),
    ],
)
def test_an_unusable_reply_runs_no_tool_and_leaves_the_turn_open(desk, reply, reason):
    with pytest.raises(NoAnswer, match="the turn has no answer") as raised:
        desk.run([reply], {"refund": desk.pay}, most_replies=1)
    assert pickle.loads(pickle.dumps(raised.value)).reason == reason  # noqa: S301 -- as a task queue passes it on
    assert desk.run(["Done."], {"refund": desk.pay}).text == "Done."
    assert desk.paid == []


def test_a_withdrawn_answer_is_not_delivered_even_by_a_retry(desk):
    rule = desk.own.add("Damaged orders are refunded with 410 euros.", pinned=True)
    turn = desk.begin()
    desk.own.undo(memory=rule.id).apply()
    for attempt in (turn, None):
        with pytest.raises(NoAnswer, match="undone or erased"):
            desk.run([rule.text], turn=attempt)
    assert desk.shown == []


def test_a_paused_reply_is_resumed(desk):
    paused = {"role": "assistant", "content": [{"type": "text", "text": "Searching."}], "stop_reason": "pause_turn"}
    assert desk.run([paused, "Done."]).text == "Done."
    assert "Searching." in desk.prompts[1]


@pytest.mark.parametrize(
    ("pieces", "shown"),
    [
        (["<th", "ink>a > b", " so</th", "ink>", "\n", "Yes", "."], ["Yes", "."]),
        (["Hi ", "\ud83d", "\ude00", "!"], ["Hi ", "😀", "!"]),
        (["<", "3"], ["<3"]),
    ],
)
def test_the_streamed_text_matches_the_stored_text(desk, pieces, shown):
    last = {"choices": [{"delta": {}, "finish_reason": "stop"}]}
    answer = desk.run([iter([*({"choices": [{"delta": {"content": piece}}]} for piece in pieces), last])])
    assert (desk.shown, answer.text) == (shown, "".join(shown))


def test_stopping_keeps_the_partial_text_and_closes_the_stream(desk):
    chunks = (piece for piece in ["One", " two", " three"])
    answer = desk.run([chunks], should_stop=lambda: desk.shown)
    assert (answer.text, list(chunks)) == ("One", [])

    with pytest.raises(NoAnswer, match="the earlier answer stays"):
        desk.run([], turn=desk.bind(desk.talk.regenerate(answer.id)), should_stop=lambda: True)
    assert list_live_texts(desk.talk) == ["Refund order 7.", "One"]


def test_no_tool_runs_after_a_stop(desk):
    answer = desk.run([call("refund", "refund")], {"refund": desk.pay}, should_stop=lambda: desk.paid)
    assert (answer.text, desk.paid) == ("[stopped]", [7])


def test_only_an_asynchronous_turn_awaits_its_functions(clients, tenant):
    async def say_no(*_turn, **_arguments):
        return False

    desk = Desk(*clients, tenant)
    assert desk.run([call("check"), "Done."], {"check": say_no}, should_stop=say_no).text == "Done."
    assert desk.list_results() == ["false"]

    turn = desk.talk.begin_turn("And now?")
    for arguments in [(say_no,), (lambda _turn: say_no(),), (str, {"check": say_no})]:
        with pytest.raises(Invalid, match="AsyncMemory"):
            turn.run(*arguments)


@pytest.mark.parametrize(
    "mistake", [{"tools": [print]}, {"tools": {"refund": {}}}, {"most_replies": 0}, {"should_stop": True}]
)
def test_an_invalid_argument_is_reported_before_the_model_is_called(desk, mistake):
    with pytest.raises(Invalid, match=f"^{next(iter(mistake))}: "):
        desk.run([], **mistake)
