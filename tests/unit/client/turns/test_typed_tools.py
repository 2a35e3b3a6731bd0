"""How a function's type hints and defaults become a tool schema, and how arguments are converted."""

import json
import math
import sqlite3
import sys
from contextlib import closing
from dataclasses import dataclass
from functools import partial, wraps
from typing import Annotated, NamedTuple

import pydantic
import pytest
from pydantic import BaseModel, Field

from mnemolog.client import Invalid, ToolCall
from mnemolog.client.turns.signatures import bind_arguments, check_tools, describe_functions

pytestmark = pytest.mark.unit


def describe(function):
    (tool,) = describe_functions([function]).values()
    return tool.definition.schema


def run(function, **arguments):
    (tool,) = describe_functions([function]).values()
    call = ToolCall(id="c1", name=tool.definition.name, arguments=json.dumps(arguments))
    return bind_arguments(function, call, {"turn": "the turn"}, tool)()


def make_echo(hint, *default):
    def echo(value: hint):
        return value

    echo.__defaults__ = default
    return echo


@dataclass(frozen=True)
class Shop:
    orders: list[str]


@pytest.mark.parametrize("default", [["private"], {"private": 1}, {"private"}, (["private"],), Shop(["private"])])
def test_a_mutable_default_is_neither_copied_nor_shown(default):
    echo = make_echo(Annotated[type(default), "the store"], default)
    assert run(echo) is default
    assert "private" not in json.dumps(describe(echo))
    assert describe(echo)["properties"]["value"]["description"] == "the store"


def test_a_default_may_contain_objects_that_cannot_be_copied():
    with closing(sqlite3.connect(":memory:")) as database:

        def query(pool=[database], limit: int = Field(3)):  # noqa: B006 -- the default under test
            return pool[0], limit

        assert run(query) == (database, 3)


class Point(NamedTuple):
    north: float
    east: float


class Route(BaseModel):
    legs: list[tuple[Point, str]]


def list_arrays(schema):
    found = []
    json.loads(json.dumps(schema), object_hook=found.append)
    return [node for node in found if node.get("type") == "array"]


@pytest.mark.parametrize("hint", [tuple, tuple[()], tuple[int, ...], tuple[int, str] | None, Point, Route])
def test_every_array_in_a_tool_schema_declares_its_items(hint):
    assert {"items" in array for array in list_arrays(describe(make_echo(hint)))} == {True}


def test_a_tuple_schema_lists_the_types_of_its_members():
    def find(place: tuple[float, float], stop: tuple[Point, str]): ...

    place, stop = describe(find)["properties"].values()
    assert (place["items"], place["maxItems"]) == ({"type": "number"}, 2)
    assert stop["items"] == {"anyOf": [{"$ref": "#/$defs/Point"}, {"type": "string"}]}


@pytest.mark.parametrize(
    "hint",
    [
        Annotated[str, "the city"],
        Annotated[str, "the city"] | None,
        Annotated[Annotated[str, "a name"], "the city", Field(min_length=1)],
        Annotated[str, Field(description="the city"), "a remark"],
        'Annotated[str, "the city"]',
    ],
)
def test_a_string_in_annotated_becomes_the_description(hint):
    assert describe(make_echo(hint))["properties"]["value"]["description"] == "the city"


City = Annotated[str, "the city"]


class Trip(BaseModel):
    start: City = Field(alias="from")


class Stay(BaseModel):
    place: City | None = None


@pytest.mark.parametrize(
    "hint", [list[City], Annotated[set[City], "stops"] | None, dict[str, tuple[City, ...]], Trip, list[Stay]]
)
def test_a_string_in_annotated_describes_items_and_fields(hint):
    assert json.dumps(describe(make_echo(hint))).count('"description": "the city"') == 1


def test_a_named_tuple_schema_includes_its_field_names():
    assert describe(make_echo(Route))["$defs"]["Point"]["description"] == "[north, east]"
    assert run(make_echo(Point), value=[1, 2]).east == 2


@pydantic.dataclasses.dataclass
class Fee:
    amount: float
    limit: float = math.inf


class Payment(BaseModel):
    amount: float = Field(0, alias="sum")
    parts: dict[int, set[float]] = {}
    payee: str = ""
    limit: float = math.inf
    score: float = Field(0, allow_inf_nan=True)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Payment, {"sum": "NaN"}),
        (Payment, {"sum": 10**400}),
        (list[Payment], [{"parts": {"1": ["-inf"]}}]),
        (Fee, {"amount": "Infinity"}),
        (pydantic.RootModel[float], "nan"),
        (Point, [1, "NaN"]),
    ],
)
def test_a_number_must_be_finite_at_any_depth(hint, value):
    with pytest.raises(TypeError, match=r"^value\.\S+: Input should be a finite number"):
        run(make_echo(hint), value=value)


def test_the_finite_check_skips_strings_defaults_and_fields_that_allow_infinity():
    payment, fee = run(make_echo(tuple[Payment, Fee]), value=[{"payee": "Nan", "score": "inf"}, {"amount": 1}])
    assert (payment.payee, payment.score, payment.limit, fee.limit) == ("Nan", math.inf, math.inf, math.inf)


# Python 3.14 and later evaluate annotations lazily without the `__future__` import.
LATE_HINTS = "from __future__ import annotations" * (sys.version_info < (3, 14))
TOOLS = """
def track(order: int, turn: Turn, database: db.Pool | None = None) -> list[Parcel]:
    return order, turn
"""


def test_only_type_hints_that_are_shown_to_the_model_must_be_resolvable():
    module = {}
    exec(LATE_HINTS + TOOLS, module)  # noqa: S102 -- the source above
    track = module["track"]
    check_tools({"track": track})

    for function in (track, wraps(track)(lambda **named: track(**named))):  # noqa: PLW0108 -- a decorator
        assert run(partial(function, database=None), order="7") == (7, "the turn")
    with pytest.raises(Invalid, match="module level"):
        describe(track)
