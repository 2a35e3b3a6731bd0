"""Tools passed in a list are described, validated, run off the event loop and shielded. Tools in a dict are not."""

import asyncio
import json
import math
import sqlite3
import threading
from datetime import date
from enum import Enum
from functools import partial, wraps
from typing import Annotated, Literal

import pydantic
import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.client import Invalid, Waiting
from mnemolog.domain.chat.call_states import make_key
from tests.support.desk import Crash, Desk, call

pytestmark = pytest.mark.unit


class Address(pydantic.BaseModel):
    city: str
    floor: int = 0


def test_only_tools_in_a_list_are_described_and_have_their_arguments_converted(clients, tenant):
    def ship(user, boxes: "int", turn: "NotImported", idempotency_key, *, json: bool = True):  # noqa: F821
        """Send boxes."""
        return [user, boxes, json]

    desk, bound = Desk(clients[0], None, tenant), partial(ship, user="ann")
    texts = ['{"boxes": "two", "size": 1}', '{"boxes": 2, "user": "bob"}', '{"boxes": "2", "json": "false"}']
    replies = [call("ship", arguments=text, prefix=f"c{place}") for place, text in enumerate(texts)]
    listed, named = desk.talk.begin_turn("Ship."), desk.talk.begin_turn("Again.")
    desk.run([*replies, "Done."], [bound], listed)
    desk.run([replies[-1], "Done."], {"ship": bound}, named)

    _, tool = listed.describe_tools("anthropic")
    assert (tool["description"], [*tool["input_schema"]["properties"]]) == ("Send boxes.", ["boxes", "json"])
    assert len(named.tools) == 1
    unfit, reserved, *results = desk.list_results()
    assert unfit.startswith("Not run: boxes: Input should be a valid integer")
    assert "size: Unexpected" in unfit
    assert reserved.startswith("Not run")
    assert results == ['["ann", 2, false]', '["ann", "2", "false"]']


def test_a_decorated_function_gets_its_types_and_defaults(desk):
    def ship(
        user,
        to: "Address",
        day: date,
        boxes: Annotated[int, pydantic.Field(gt=0, description="how many")] = 1,
    ):
        """Send boxes."""
        desk.pay((user, to, day, boxes))

    @wraps(ship)
    def logged(*arguments, **named):
        return ship(*arguments, **named)

    turn = desk.begin()
    reply = call("ship", arguments='{"to": {"city": "Oslo"}, "day": "2027-01-04"}')
    desk.run([reply, "Done."], [partial(logged, "ann")], turn)
    assert desk.paid == [("ann", Address(city="Oslo"), date(2027, 1, 4), 1)]

    schema = turn.tools[1]["function"]["parameters"]
    assert schema["required"] == ["to", "day"]
    assert schema["properties"]["boxes"] == {
        "type": "integer",
        "exclusiveMinimum": 0,
        "default": 1,
        "description": "how many",
    }


def test_a_validation_error_inside_a_tool_is_not_reported_as_not_run(desk):
    def refund(order: int):
        Address(city=order)

    desk.run([call("refund"), "Sorry."], [refund])
    assert desk.list_results() == ["This failed with ValidationError, perhaps after it took effect."]


def query(database: sqlite3.Connection): ...
def spread(*orders): ...
def guess(order: "Missing"): ...  # noqa: F821 -- the fault under test
def ping(): ...
def steer(turn: Literal["left", "right"]): ...


@pytest.mark.parametrize(
    ("tools", "advice"),
    [
        ([query], "functools.partial"),
        ([spread], "keyword parameter"),
        ([guess], "module level"),
        ([lambda: None], "with `def`"),
        ([steer], "reserved"),
        ([Desk.pay], "without its object"),
        ([ping, ping], "two functions"),
        (ping, "must be a list"),
    ],
)
def test_a_function_that_cannot_be_described_is_rejected_with_advice(clients, tenant, tools, advice):
    with pytest.raises(Invalid, match=advice):
        Desk(clients[0], None, tenant).run([], tools)


@pytest.mark.parametrize("is_listed", [True, False])
def test_only_tools_passed_in_a_list_run_outside_the_event_loop_thread(clients, tenant, is_listed):
    desk, loop_thread = Desk(*clients, tenant), threading.get_ident()

    def track(order):
        return threading.get_ident() != loop_thread

    desk.run([call("track"), "Done."], [track] if is_listed else {"track": track})
    assert desk.list_results() == [json.dumps(is_listed)]


@pytest.mark.parametrize(("is_listed", "results"), [(True, ["Booked."]), (False, [])])
def test_only_tools_passed_in_a_list_are_shielded_from_cancellation_and_client_shutdown(tmp_path, is_listed, results):
    has_begun, may_end = asyncio.Event(), asyncio.Event()

    async def book(order):
        has_begun.set()
        await may_end.wait()
        return "Booked."

    async def cancel_and_close():
        async with AsyncMemory(tmp_path, model="hashing") as memory:
            turn = await memory.for_user("ann").conversation("shop").begin_turn("Book it twice.")
            tools = [book] if is_listed else {"book": book}
            running = asyncio.create_task(turn.run(lambda _turn: call("book", "book"), tools))
            await has_begun.wait()
            running.cancel()
            await asyncio.wait([running])
            may_end.set()

    with Memory(tmp_path, model="hashing") as memory:
        asyncio.run(cancel_and_close())
        assert Desk(memory, None, "ann").list_results() == results


def test_a_wrapped_partial_works_as_a_tool_and_exchanges_only_json_values(desk):
    class Cabin(Enum):
        FRONT = "business"

    def book(user, limit: float = math.inf):
        return [user, Cabin.FRONT]

    turn = desk.begin()
    replies = [call("book", arguments='{"limit": "NaN"}'), call("book", arguments="{}", prefix="b"), "Done."]
    desk.run(replies, [wraps(book)(partial(book, "ann"))], turn)

    assert turn.tools[1]["function"]["parameters"]["properties"] == {"limit": {"type": "number"}}
    rejection, result = desk.list_results()
    assert rejection.startswith("Not run: limit: Input should be a finite number")
    assert result == '["ann", "business"]'


@pytest.mark.parametrize("is_listed", [True, False])
def test_only_tools_passed_in_a_list_get_the_same_key_for_equivalent_arguments(desk, is_listed):
    def ship(order: int, to: Address, idempotency_key, note: str = ""):
        desk.pay(idempotency_key)

    first = '{"order": 7, "to": {"city": "Oslo"}, "note": ""}'
    same = ['{"order": "7", "to": {"city": "Oslo"}}', '{"order": 7.0, "to": {"city": "Oslo", "floor": 0}}']
    other = '{"order": 7, "to": {"city": "Oslo", "floor": 1}}'
    replies = [call("ship", arguments=text, prefix=f"c{place}") for place, text in enumerate([first, *same, other])]
    tools = [ship] if is_listed else {"ship": ship}

    answer = desk.run([*replies[:2], "Done."], tools)
    desk.run([*replies[2:], "Done again."], tools, desk.bind(desk.talk.regenerate(answer.id)))

    keyed = [first, first, first, other] if is_listed else [first, *same, other]
    assert desk.paid == [make_key(answer.question, "ship", text) for text in keyed]


def test_equivalent_arguments_do_not_repeat_a_call_that_may_have_run(desk):
    def pay(order: int, note: str = ""):
        desk.pay(order)
        raise Crash

    with pytest.raises(Crash):
        desk.run([call("pay")], [pay])
    desk.run([call("pay", arguments='{"order": 7, "note": ""}', prefix="b"), "Please check."], [pay])
    assert desk.paid == [7]


def test_an_approval_keeps_its_key_when_its_tool_moves_from_a_dict_to_a_list(desk):
    approved = set()

    def refund(order: int, idempotency_key, note: str = ""):
        if idempotency_key not in approved:
            raise Waiting(idempotency_key)
        desk.pay(order)

    turn = desk.begin()
    with pytest.raises(Waiting) as waiting:
        desk.run([call("refund", arguments='{"order": "7", "note": ""}')], {"refund": refund}, turn)
    (key,) = waiting.value.args
    approved.add(key)
    desk.run(["Done."], [refund], desk.bind(desk.talk.regenerate(turn.question.id, idempotency_key=key)))
    assert desk.paid == [7]


def test_a_validators_own_error_is_reported_as_not_run(desk, caplog):
    def refund(order: Annotated[int, pydantic.AfterValidator(lambda order: {}[order])]): ...

    desk.run([call("refund"), "Sorry."], [refund])
    assert desk.list_results() == ["Not run: checking the arguments failed with KeyError."]
    assert "KeyError: 7" in caplog.text


def test_a_definition_omits_inherited_descriptions_and_invalid_defaults(clients, tenant):
    def search(schema: str = None): ...  # noqa: RUF013 -- the hint under test

    desk = Desk(clients[0], None, tenant)
    turn = desk.begin()
    desk.run(["Hello."], [Address, search], turn)
    _, address, searching = turn.describe_tools("anthropic")
    assert not address.get("description")
    assert searching["input_schema"]["properties"] == {"schema": {"type": "string"}}
