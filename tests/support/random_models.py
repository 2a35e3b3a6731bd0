"""Seeded random instances of any fact or command part, with the values that JSON encoders disagree about."""

from __future__ import annotations

import math
import struct
from collections.abc import Mapping
from enum import Enum
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from pydantic import BaseModel
from typing_extensions import is_typeddict

PIECES = ("a", "Z", "é", "😀", " ", "\n", "\0", "\x1f", "\x7f", "\u2028", "\uffff", '"', "\\", "/", "1e5,", "0.00001")
FLOATS = (0.0, -0.0, 1.0, 0.1, 1e-4, 9.9e-5, 1e-5, 1e-7, 5e-324, 1e15, 9999999999999998.0, 1e16, 1.5e300)


def make_text(random):
    return "".join(random.choices(PIECES, k=random.randrange(4)))


def make_integer(random):
    return random.choice((1, -1)) * random.getrandbits(random.choice((3, 31, 63, 64, 65, 200)))


def make_float(random):
    (any_bits,) = struct.unpack("d", random.randbytes(8))
    usual = random.uniform(-1, 1) * 10 ** random.randint(-8, 20)
    return random.choice((random.choice(FLOATS), usual, round(usual, 2), any_bits if math.isfinite(any_bits) else 0.5))


SCALARS = {
    str: make_text,
    int: make_integer,
    float: make_float,
    bool: lambda random: random.random() < 0.5,
    NoneType: lambda _: None,
}


def make_value(kind, random):
    """Return a value of a type, ignoring any constraints. A model gets a random subset of its optional fields."""
    origin, arguments = get_origin(kind), get_args(kind)
    if kind is Any or kind is object:
        return make_value(random.choice([*SCALARS, list[Any], dict[str, Any]]), random)
    if origin is Literal:
        return random.choice(arguments)
    if origin in {Union, UnionType}:
        return make_value(random.choice(arguments), random)
    if origin is Annotated:
        return make_value(arguments[0], random)
    if origin in {dict, Mapping}:
        return {make_value(arguments[0], random): make_value(arguments[1], random) for _ in range(random.randrange(4))}
    if origin is tuple and ... not in arguments:
        return tuple(make_value(argument, random) for argument in arguments)
    if origin is not None:
        items = [make_value(arguments[0], random) for _ in range(random.randrange(3))]
        return tuple(items) if origin is tuple else items
    return SCALARS[kind](random) if kind in SCALARS else _make_instance(kind, random)


def _make_instance(kind, random):
    if is_typeddict(kind):
        return {name: make_value(hint, random) for name, hint in get_type_hints(kind).items()}
    if issubclass(kind, Enum):
        return random.choice(list(kind))
    assert issubclass(kind, BaseModel), f"add a rule for {kind}"
    kind.model_rebuild()
    fields = {name: field for name, field in kind.model_fields.items() if field.is_required() or random.random() < 0.7}
    return kind.model_construct(**{name: make_value(field.annotation, random) for name, field in fields.items()})
