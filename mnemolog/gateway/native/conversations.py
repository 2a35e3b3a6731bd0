"""`/conversations`: the messages between an agent and a user, under the name of their conversation.

A conversation exists as long as it has messages. Its name may be any text; in a URL it is percent-encoded.
"""

from __future__ import annotations

from itertools import count
from typing import Any

from starlette.responses import Response

from mnemolog.domain.aggregates import message
from mnemolog.domain.ports.queries import Filter, MessageRow, Talk
from mnemolog.domain.values.rules import BATCH_LIMIT
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.native.owners import AGENT, LIMIT, MOST, metadata_of, page_of, paged, time_of, told, user_of
from mnemolog.gateway.operations import Operation, Parameter, int_schema
from mnemolog.gateway.parsing import Shape, schema_of, take, take_each
from mnemolog.gateway.responses import answer, nothing
from mnemolog.service.errors import invalid

_NOUN = "conversation"
TALK = Shape(message.Conversation, {"user": "invoker", "agent": "agent", "name": "group"})
NEW = Shape(message.NewMessage, {"role": "role", "text": "content", "metadata": "metadata", "created": "created"})
ROLES = ("user", "assistant", "system", "tool")


async def add(call: Call) -> Response:
    """Add messages to a conversation. If one is refused, all are. The first messages create the conversation."""
    said = await told(call, ["user", "agent", "messages"])
    several = said.get("messages")
    if not isinstance(several, list) or not 1 <= len(several) <= BATCH_LIMIT:
        detail = f"must be a list of 1 to {BATCH_LIMIT} messages"
        raise invalid(detail, "body", "messages")
    talk = take(TALK, {**said, "name": _name(call)})
    parts = take_each(NEW, [_message(one, nth) for nth, one in enumerate(several)], "body", "messages")
    accepted = await call.send(message.AddMessages(target=talk, parts=parts), _NOUN)
    queries, tenant = call.ports.queries, call.principal.tenant
    rows = [await queries.message(tenant, message.message_of(fact.subject)) for fact in accepted.facts]
    return answer({"items": [message_of(row) for row in rows if row is not None]}, 201)


async def index(call: Call) -> Response:
    """List a user's conversations, the one with the newest message first."""
    asked = parsing.query(call.request)
    limit, after = page_of(asked)
    wanted = Filter(agent=parsing.last(asked, "agent"), invoker=user_of(call, parsing.last(asked, "user"), "query"))
    found = await call.ports.queries.talks(call.principal.tenant, wanted, limit + 1, after)
    call.record_usage("list", min(len(found), limit), agent=wanted.agent, invoker=wanted.invoker)
    return answer(paged([talk.last for talk in found], limit, [_summary(talk) for talk in found]))


def _summary(talk: Talk) -> dict[str, Any]:
    """Return what a list says of a conversation."""
    first = talk.first
    about = {"name": first["group"], "user": first["invoker"], "agent": first["agent"], "messages": talk.messages}
    return {**about, "created": time_of(first, "said"), "updated": time_of(talk.last, "said")}


async def page(call: Call) -> Response:
    """List the messages of a conversation in order: the last ones, or page by page."""
    asked = parsing.query(call.request)
    talk = _talk(call, asked)
    wanted = Filter(agent=talk.agent, invoker=talk.invoker, group=talk.group)
    last = parsing.parse_int(asked, "last", least=1, most=MOST)
    if last is not None:
        if "after" in asked or "limit" in asked:
            detail = "cannot be given with `after` or `limit`: it is a page of its own"
            raise invalid(detail, "query", "last")
        limit, rows = last, await call.ports.queries.latest_messages(call.principal.tenant, wanted, last)
    else:
        limit, after = page_of(asked)
        rows = await call.ports.queries.messages(call.principal.tenant, wanted, 0, limit + 1, after)
    call.record_usage("list", min(len(rows), limit), agent=talk.agent, invoker=talk.invoker)
    return answer(paged(rows, limit, [message_of(row) for row in rows]))


async def delete(call: Call) -> Response:
    """Erase a conversation. If it does not exist, nothing happens."""
    talk = _talk(call, parsing.query(call.request))
    wanted = Filter(agent=talk.agent, invoker=talk.invoker, group=talk.group)
    for part in count():
        await call.send(message.DeleteConversation(target=talk), _NOUN, part=part)
        if not await call.ports.queries.count_messages(call.principal.tenant, wanted):
            break
    return nothing()


def _talk(call: Call, asked: dict[str, list[str]]) -> message.Conversation:
    user = user_of(call, parsing.last(asked, "user"), "query")
    agent = parsing.last(asked, "agent")
    return take(TALK, {"user": user, "agent": AGENT if agent is None else agent, "name": _name(call)}, "query")


def _name(call: Call) -> str:
    return str(call.request.path_params["name"])


def _message(said: Any, nth: int) -> Any:
    """Return a message of the body, with its role in upper case as in the log. Raises Problem."""
    if not isinstance(said, dict):
        return said
    for name in said:
        if name not in NEW.names:
            detail = f"there is no such field; there are {', '.join(NEW.names)}"
            raise invalid(detail, "body", "messages", nth, name[:100], kind="extra_forbidden")
    if said.get("role") not in ROLES:
        detail = f"must be one of {', '.join(ROLES)}"
        raise invalid(detail, "body", "messages", nth, "role")
    return {**said, "role": said["role"].upper()}


def message_of(row: MessageRow) -> dict[str, Any]:
    """Return a message as it appears in responses."""
    return {
        "id": row["id"],
        "role": row["role"].lower(),
        "text": row["content"],
        "metadata": metadata_of(row["metadata"]),
        "created": time_of(row, "said"),
        "number": row["number"],
    }


_TEXT = {"type": "string"}
_WHOSE = (Parameter("user", "whose conversation", _TEXT), Parameter("agent", f"with which agent ({AGENT})", _TEXT))
_ITEM = schema_of(NEW)
_ITEM["properties"]["role"] = {"enum": list(ROLES)}
_MESSAGES = {"type": "array", "minItems": 1, "maxItems": BATCH_LIMIT, "items": _ITEM}
_PATH = "/conversations/{name}/messages"

CONVERSATIONS = (
    Operation(
        method="GET",
        path="/conversations",
        operation_id="conversations_list",
        handle=index,
        tag="Conversations",
        summary="List a user's conversations, the one with the newest message first",
        entrance="either",
        effect="read",
        parameters=(
            Parameter("user", "whose conversations", _TEXT),
            Parameter("agent", "with which agent", _TEXT),
            Parameter("limit", "how many at most", int_schema(1, MOST, LIMIT)),
            Parameter("after", "`next` of the previous page", _TEXT),
        ),
        answer="Conversations",
        errors=(400, 403),
    ),
    Operation(
        method="POST",
        path=_PATH,
        operation_id="conversations_add",
        handle=add,
        tag="Conversations",
        summary="Add messages to a conversation, all of them or none; the first ones open it",
        entrance="either",
        effect="write",
        status=201,
        body={
            "type": "object",
            "properties": {"user": _TEXT, "agent": _TEXT, "messages": _MESSAGES},
            "required": ["messages"],
        },
        example={"user": "ann", "messages": [{"role": "user", "text": "Where is my order?"}]},
        answer="Said",
        errors=(400, 403),
    ),
    Operation(
        method="GET",
        path=_PATH,
        operation_id="conversations_page",
        handle=page,
        tag="Conversations",
        summary="List the messages of a conversation in their order",
        entrance="either",
        effect="read",
        parameters=(
            *_WHOSE,
            Parameter("last", "only the last messages, at most this many", int_schema(1, MOST)),
            Parameter("limit", "how many at most", int_schema(1, MOST, LIMIT)),
            Parameter("after", "`next` of the previous page", _TEXT),
        ),
        answer="Talk",
        errors=(400, 403),
    ),
    Operation(
        method="DELETE",
        path="/conversations/{name}",
        operation_id="conversations_delete",
        handle=delete,
        tag="Conversations",
        summary="Erase a conversation",
        entrance="either",
        effect="write",
        status=204,
        parameters=_WHOSE,
        errors=(400, 403, 404),
    ),
)
