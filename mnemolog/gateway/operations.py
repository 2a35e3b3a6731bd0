"""Define `Operation`, which describes a route. Both the app and the OpenAPI document are built from operations."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from starlette.responses import Response

from mnemolog.domain.aggregates.access import Right
from mnemolog.gateway.auth.authentication import AuthScheme
from mnemolog.gateway.call import Call

Handler = Callable[[Call], Awaitable[Response]]
Effect = Literal["none", "read", "write"]
"""How an operation uses `Mnemolog-Position`. Reads wait for that position, and writes return one."""


class Parameter(NamedTuple):
    """A query parameter or header."""

    name: str
    about: str
    schema: Mapping[str, Any]
    place: Literal["query", "header"] = "query"
    required: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """An HTTP method and path, with its handler and documentation.

    1. `operation_id` is published and never changes: generated clients name their functions after it.
    2. A credential needs one of `rights`. If there are none, any credential is accepted.
    3. `answer` is the response's model or typed dict, or None if it has no body. `also` lists other statuses with the
       same body.
    4. `media` gives a schema and an example for each media type, if the body is not plain JSON.
    5. `description` adds detail to `summary`, as paragraphs and lists with `code`.
    6. A route that `is_strict` refuses every unknown parameter and field. The SDKs' routes are lenient.
    """

    method: str
    path: str
    operation_id: str
    handle: Handler
    tag: str
    summary: str
    entrance: AuthScheme
    effect: Effect
    description: str = ""
    rights: tuple[Right, ...] = ("person", "program")
    status: int = 200
    also: tuple[int, ...] = ()
    body: Mapping[str, Any] | None = None
    media: Mapping[str, tuple[Mapping[str, Any], Any]] = field(default_factory=dict)
    example: Any = None
    answer: type | None = None
    parameters: tuple[Parameter, ...] = ()
    errors: tuple[int, ...] = ()
    is_strict: bool = False


def int_schema(least: int, most: int | None = None, default: int | None = None) -> dict[str, Any]:
    """Return the schema of an integer."""
    schema: dict[str, Any] = {"type": "integer", "minimum": least}
    if most is not None:
        schema["maximum"] = most
    if default is not None:
        schema["default"] = default
    return schema
