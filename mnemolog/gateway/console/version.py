"""The route that an open console page polls to learn that its data has changed. It needs no `auditor` right."""

from __future__ import annotations

from starlette.responses import Response

from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.console.auth import API
from mnemolog.gateway.operations import Operation, Parameter
from mnemolog.gateway.responses import answer


async def _show_version(call: Call) -> Response:
    user = parsing.get_only_value(parsing.query(call.request), "user")
    return answer({"version": await call.services.people.read_version(call.context, user)})


VERSION = Operation(
    method="GET",
    path=f"{API}/version",
    operation_id="console_show_version",
    handle=_show_version,
    tag="Console",
    summary="Get a value that changes whenever a user's data does",
    entrance="either",
    effect="read",
    parameters=(Parameter("user", "the user; by default all users", {"type": "string"}),),
)
