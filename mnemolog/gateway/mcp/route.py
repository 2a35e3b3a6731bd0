"""`/mcp`: the tools over streamable HTTP, for all revisions of the protocol.

1. There are no sessions, so any gateway can answer a request, even after a restart.
2. Credentials, rights and rate limits are the same as on other routes. A person's credential implies its own user. With
   a program's credential, the URL names the user, as in `/mcp?user=ann`. So whoever configures the connection chooses
   the user, and the model cannot.
3. The tools call the same use cases as the native routes, with the same results and errors.
"""

from __future__ import annotations

import asyncio
from functools import cache
from typing import TYPE_CHECKING, Any, TypeVar

from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Message, Receive, Scope
from typing_extensions import TypedDict

from mnemolog.client.requests import ClientRequest, HttpAnswer
from mnemolog.domain.events.json_input import quote_inexact_numbers
from mnemolog.domain.values.outcomes import Reason
from mnemolog.gateway import parsing
from mnemolog.gateway.auth import resource
from mnemolog.gateway.call import Call
from mnemolog.gateway.mcp.versions import explain_old_mcp
from mnemolog.gateway.operations import Operation, Parameter
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.context import Context
from mnemolog.service.errors import Failure
from mnemolog.service.models import DEFAULT_AGENT, Agent, RequestModel, User, parse_request
from mnemolog.service.rpc import answer_call

if TYPE_CHECKING:
    from mcp.server.mcpserver import Context as ToolContext
    from mcp.server.mcpserver import MCPServer

    from mnemolog.gateway.mcp.tools import Connection

T = TypeVar("T")
_CONNECTION = "mnemolog.connection"
"""The request scope key for the `Connection`."""
_REQUIRED_HEADERS = {b"accept": b"application/json, text/event-stream", b"content-type": b"application/json"}
"""Headers that the protocol requires. We accept requests without them, and always accept and return JSON."""


class Spoken(TypedDict):
    """A message of JSON-RPC, as the protocol defines it."""

    jsonrpc: str


class _Owner(RequestModel):
    user: User
    agent: Agent


async def answer_message(call: Call) -> Response:
    """Handle one MCP message for the user and agent given by the URL or the credential.

    Raises Problem for an invalid `retire`, or if the MCP package is missing or too old.
    """
    _check_origin(call)
    query = parsing.query(call.request)
    user = parsing.get_only_value(query, "user")
    if user is None and call.principal.user is None:
        user = call.principal.opens_as or None  # without authentication
    agent = parsing.get_only_value(query, "agent") or call.principal.agent or DEFAULT_AGENT
    owner = parse_request(_Owner, {"user": user, "agent": agent})
    user = call.principal.require_user(owner.user)

    retire = parsing.get_only_value(query, "retire")
    if retire not in {None, "true", "false"}:
        raise Problem(Reason.INVALID, "retire: must be true or false")
    try:
        # Use a thread, because the first call imports the MCP library, which is slow.
        server = await asyncio.to_thread(_create_server, retire=retire == "true")
    except ModuleNotFoundError:
        raise Problem(
            Failure.AWAY, "MCP support is not installed on this server: pip install '.[mcp]' in its checkout"
        ) from None
    from mnemolog.gateway.mcp.tools import Connection

    body = quote_inexact_numbers(await parsing.body(call.request, call.gateway.settings.max_body))
    fixed_headers = _REQUIRED_HEADERS | {
        b"content-length": b"%d" % len(body),
        b"content-encoding": b"identity",  # The body has already been decompressed.
    }
    headers = [(name, value.strip()) for name, value in call.request.scope["headers"] if name not in fixed_headers]
    scope = {
        **call.request.scope,
        "headers": [*headers, *fixed_headers.items()],
        _CONNECTION: Connection(_ServiceCalls(call), user, owner.agent),
    }
    return await _run_protocol(server, scope, body)


def _check_origin(call: Call) -> None:
    """Raise Problem for an `Origin` that is not allowed, as the protocol requires. Programs send no `Origin`."""
    origin, host = (call.request.headers.get(name, "").lower() for name in ("origin", "host"))
    allowed = {f"http://{host}", f"https://{host}", *call.gateway.settings.mcp_origins}
    # Without authentication, the origin is the only guard, so `*` is ignored.
    if origin and origin not in allowed and ("*" not in allowed or call.gateway.settings.no_auth):
        detail = "requests from this Origin are not allowed; add it to MNEMOLOG_MCP_ORIGINS, or check MNEMOLOG_CORS"
        raise Problem(Failure.FORBIDDEN, detail)


@cache
def _create_server(*, retire: bool) -> MCPServer[Any]:
    if reason := explain_old_mcp():
        raise Problem(Failure.AWAY, reason)

    from mnemolog.gateway.mcp import tools

    server = tools.server(_find_connection, retire=retire)
    # Call this only to create `session_manager`, which gives us public access to the protocol server.
    server.streamable_http_app()
    return server


def _find_connection(context: ToolContext[Any, Request]) -> Connection:
    request = context.request_context.request
    assert request is not None  # noqa: S101 -- all requests come over HTTP
    connection: Connection = request.scope[_CONNECTION]
    return connection


async def _run_protocol(server: MCPServer[Any], scope: Scope, body: bytes) -> Response:
    from mcp.server.streamable_http_manager import StreamableHTTPSessionManager

    # Create a session manager per request, because the library's own app needs lifespan events, which mounted apps
    # don't receive.
    manager = StreamableHTTPSessionManager(
        server.session_manager.app,
        json_response=True,
        stateless=True,
        max_request_body_size=max(1, len(body)),
    )
    response = Response()
    content = bytearray()

    async def send(message: Message) -> None:
        if message["type"] == "http.response.start":
            response.status_code = message["status"]
            response.raw_headers = list(message["headers"])
        else:
            content.extend(message.get("body", b""))

    async with manager.run():
        await manager.handle_request(scope, _replay_body(body), send)
    response.body = bytes(content)
    return response


def _replay_body(content: bytes) -> Receive:
    unsent_bodies = [content]

    async def receive() -> Message:
        if unsent_bodies:
            return {"type": "http.request", "body": unsent_bodies.pop(), "more_body": False}
        await asyncio.Event().wait()  # the client stays connected
        raise AssertionError

    return receive


class _ServiceCalls:
    """Runs tool calls against this server's services, with the request's rights."""

    def __init__(self, call: Call) -> None:
        self._call = call

    async def send(self, request: ClientRequest[T]) -> T:
        ctx = Context(self._call.principal, traceparent=self._call.context.traceparent)
        reply = await answer_call(self._call.services, ctx, request.operation, request.encoded_arguments)
        return request.result(HttpAnswer(*reply))


async def metadata(call: Call) -> Response:
    """Return the issuer whose tokens are accepted at `/mcp` (RFC 9728); 404 if none is configured."""
    issuer = call.gateway.issuer
    if issuer is None:
        raise Problem(Reason.NOT_FOUND, "no issuer is configured here: use an API token")
    return answer(resource.describe_resource(issuer, call.request))


_TEXT = {"type": "string"}
MCP = (
    Operation(
        method="POST",
        path=resource.RESOURCE,
        operation_id="mcp_speak",
        is_strict=True,
        handle=answer_message,
        tag="MCP",
        summary="The Model Context Protocol over streamable HTTP: tools for the memory of one user",
        entrance="either",
        effect="none",
        parameters=(
            Parameter("user", "the user; defaults to the credential's user", _TEXT),
            Parameter("agent", f"the agent (default `{DEFAULT_AGENT}`)", _TEXT),
            Parameter("retire", "whether `delete_memory` retires instead of erasing", {"type": "boolean"}),
        ),
        body={"type": "object"},
        example={"jsonrpc": "2.0", "id": 1, "method": "tools/list"},
        answer=Spoken,
        also=(202,),
        errors=(400, 403),
    ),
    Operation(
        method="GET",
        path=resource.METADATA,
        operation_id="mcp_metadata",
        handle=metadata,
        tag="MCP",
        summary="Show which OIDC issuer's tokens `/mcp` accepts, if one is configured",
        entrance="open",
        effect="none",
        answer=resource.Resource,
        errors=(404,),
    ),
)
