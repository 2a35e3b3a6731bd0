"""Functions in a list are described, checked, moved off the loop and shielded. Those in a dict are not."""

import asyncio
import json
import math
import sqlite3
import threading
from datetime import date
from enum import Enum
from functools import partial, wraps
from typing import Annotated

import pydantic
import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.client import Invalid
from tests.support.desk import Desk, call

pytestmark = pytest.mark.unit


class Address(pydantic.BaseModel):
    city: str


def test_only_a_list_is_described_and_converted(clients, tenant):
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


def test_a_validation_error_within_a_tool_does_not_read_as_not_run(desk):
    def refund(order: int):
        Address(city=order)

    desk.run([call("refund"), "Sorry."], [refund])
    assert desk.list_results() == ["This failed with ValidationError, perhaps after it took effect."]


def query(database: sqlite3.Connection): ...
def spread(*orders): ...
def guess(order: "Missing"): ...  # noqa: F821 -- the fault under test
def ping(): ...


@pytest.mark.parametrize(
    ("tools", "advice"),
    [
        ([query], "functools.partial"),
        ([spread], "keyword parameter"),
        ([guess], "module level"),
        ([lambda: None], "with `def`"),
        ([ping, ping], "two functions"),
        (ping, "must be a list"),
    ],
)
def test_a_function_that_cannot_be_described_is_rejected_with_advice(clients, tenant, tools, advice):
    with pytest.raises(Invalid, match=advice):
        Desk(clients[0], None, tenant).run([], tools)


@pytest.mark.parametrize("is_listed", [True, False])
def test_only_a_listed_function_leaves_the_event_loops_thread(clients, tenant, is_listed):
    desk, loop_thread = Desk(*clients, tenant), threading.get_ident()

    def track(order):
        return threading.get_ident() != loop_thread

    desk.run([call("track"), "Done."], [track] if is_listed else {"track": track})
    assert desk.list_results() == [json.dumps(is_listed)]


@pytest.mark.parametrize(("is_listed", "results"), [(True, ["Booked."]), (False, [])])
def test_only_a_listed_tool_outlasts_a_cancellation_and_the_closing_of_its_client(tmp_path, is_listed, results):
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


def test_a_named_partial_runs_and_only_values_of_json_pass_in_or_out(desk):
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
