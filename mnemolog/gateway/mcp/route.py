"""`/mcp`: the tools over streamable HTTP, for all revisions of the protocol.

1. There are no sessions, so any gateway can answer a request, even after a restart.
2. Credentials, rights and rate limits are the same as on other routes. A person's credential means its own user. With a
   program's, the URL names the user, as in `/mcp?user=ann`, so the person who configures the connection decides, not
   the model.
3. The tools call the handlers of the native routes, so they do the same and refuse the same.
"""

from __future__ import annotations

import asyncio
import json
import logging
import traceback
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode

from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Message, Receive, Scope

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Reason
from mnemolog.gateway import parsing
from mnemolog.gateway.auth import resource
from mnemolog.gateway.call import Call
from mnemolog.gateway.native.memories import MEMORIES
from mnemolog.gateway.native.owners import AGENT, user_of
from mnemolog.gateway.operations import Operation, Parameter
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.errors import Failure, ServiceError

if TYPE_CHECKING:
    from mcp.server.mcpserver import Context, MCPServer

    from mnemolog.gateway.mcp.tools import Asker

logger = logging.getLogger("mnemolog.gateway")
_HANDLERS = {(operation.method, operation.path): operation.handle for operation in MEMORIES}
_ASKER = "mnemolog.asker"
"""The key in a request's scope under which its `Asker` is stored."""
_OURS = {b"accept": b"application/json, text/event-stream", b"content-type": b"application/json"}
"""Headers that the protocol requires. We accept requests without them, and always take and return JSON."""


async def speak(call: Call) -> Response:
    """Answer a message of the protocol."""
    asked = parsing.query(call.request)
    user = parsing.last(asked, "user")
    if user is None and call.principal.user is None:
        user = call.principal.opens_as or None  # without authentication
    user = user_of(call, user, "query")
    agent = parsing.last(asked, "agent") or AGENT
    try:
        server = await asyncio.to_thread(_server)  # the first call imports much
    except ModuleNotFoundError:
        raise Problem(Failure.AWAY, "this server has no MCP: pip install 'mnemolog[mcp]' there") from None
    from mnemolog.gateway.mcp.tools import Asker

    said = await parsing.body(call.request, call.gateway.settings.max_body)
    headers = [(name, value.strip()) for name, value in call.request.scope["headers"] if name not in _OURS]
    scope = {
        **call.request.scope,
        "headers": [*headers, *_OURS.items()],
        _ASKER: Asker(_Asking(call), user, agent),
    }
    return await _spoken(server, scope, said)


@cache
def _server() -> MCPServer[Any]:
    from mnemolog.gateway.mcp import tools

    return tools.server(_asker)


def _asker(context: Context[Any, Request]) -> Asker:
    request = context.request_context.request
    assert request is not None  # noqa: S101 -- all come over HTTP
    found: Asker = request.scope[_ASKER]
    return found


async def _spoken(server: MCPServer[Any], scope: Scope, said: bytes) -> Response:
    """Return the answer of the protocol's library: a JSON object, or an empty body for a notification."""
    from mcp.server.streamable_http_manager import StreamableHTTPSessionManager

    # Its public app needs a lifespan, which a mounted app does not get. So each request has a manager of its own.
    manager = StreamableHTTPSessionManager(
        server._lowlevel_server,  # noqa: SLF001
        json_response=True,
        stateless=True,
        max_request_body_size=max(1, len(said)),
    )
    answered = Response()
    content = bytearray()

    async def send(message: Message) -> None:
        if message["type"] == "http.response.start":
            answered.status_code = message["status"]
            answered.raw_headers = list(message["headers"])
        else:
            content.extend(message.get("body", b""))

    async with manager.run():
        await manager.handle_request(scope, _bringing(said), send)
    answered.body = bytes(content)
    return answered


def _bringing(content: bytes) -> Receive:
    """Return an ASGI `receive` that delivers this body once."""
    left = [content]

    async def receive() -> Message:
        if left:
            return {"type": "http.request", "body": left.pop(), "more_body": False}
        await asyncio.Event().wait()  # the client stays connected
        raise AssertionError

    return receive


class _Asking:
    """Calls the handlers of the native routes on behalf of the caller."""

    def __init__(self, call: Call) -> None:
        """`call` is the request in which the tools run."""
        self._call = call

    async def __call__(
        self,
        method: str,
        path: str,
        body: Mapping[str, Any] | None = None,
        *,
        id: str = "",  # noqa: A002 -- what the path calls it
        query: Mapping[str, Any] | None = None,
    ) -> Any:
        """Return the JSON of the response. Raises ToolError."""
        from mcp.server.mcpserver.exceptions import ToolError

        content = b"" if body is None else json.dumps(body).encode()
        outer = self._call.request.scope
        scope = {
            **{name: outer[name] for name in ("type", "http_version", "scheme", "client", "server") if name in outer},
            "method": method,
            "path": path.format(id=quote(id, safe="")),
            "path_params": {"id": id},
            "query_string": urlencode(query or {}).encode(),
            "headers": [(name, value) for name, value in outer["headers"] if name == b"traceparent"],
        }

        try:
            said = await _HANDLERS[method, path](
                Call(
                    self._call.gateway,
                    Request(scope, _bringing(content)),
                    replace(self._call.context, idempotency_key=None, positions={}),
                )
            )
        except ServiceError as problem:
            raise ToolError(problem.detail) from None
        except Unavailable:
            message = "the memory cannot be reached now; try again shortly"
            raise ToolError(message) from None
        except Exception as error:  # noqa: BLE001 -- the model is told in any case
            # The message may contain a caller's text, so only the traceback is logged.
            place = "".join(traceback.format_tb(error.__traceback__))
            logger.error("%s in a tool:\n%s", type(error).__name__, place)  # noqa: TRY400
            message = "something went wrong on the server; its log names the place"
            raise ToolError(message) from None
        return json.loads(bytes(said.body)) if said.body else None


async def metadata(call: Call) -> Response:
    """Return the issuer whose tokens are accepted at `/mcp` (RFC 9728); 404 if none is configured."""
    issuer = call.gateway.issuer
    if issuer is None:
        raise Problem(Reason.NOT_FOUND, "no issuer is configured here: use an API token")
    return answer(resource.described(issuer, call.request))


_TEXT = {"type": "string"}
MCP = (
    Operation(
        method="POST",
        path=resource.RESOURCE,
        operation_id="mcp_speak",
        handle=speak,
        tag="MCP",
        summary="The Model Context Protocol over streamable HTTP: six tools for the memory of one person",
        entrance="either",
        effect="none",
        parameters=(
            Parameter("user", "whose memory it is; a person's credential means its own user", _TEXT),
            Parameter("agent", f"which agent's (`{AGENT}`)", _TEXT),
        ),
        body={"type": "object"},
        example={"jsonrpc": "2.0", "id": 1, "method": "tools/list"},
        answer="Spoken",
        also=(202,),
        errors=(400,),
    ),
    Operation(
        method="GET",
        path=resource.METADATA,
        operation_id="mcp_metadata",
        handle=metadata,
        tag="MCP",
        summary="Whose tokens open `/mcp`, where an OIDC issuer is configured",
        entrance="open",
        effect="none",
        answer="Resource",
        errors=(404,),
    ),
)
