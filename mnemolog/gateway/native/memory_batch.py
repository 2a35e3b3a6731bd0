"""`POST /memories/batch`: add many memories in one request, several times faster than one by one.

1. All of them are checked before the first is written. Invalid input is refused as a whole, with its place.
2. Then each is a write of its own: a conflict with what others have written concerns that memory only.
3. A repetition with the same `Idempotency-Key` changes nothing and gives the same answer.
"""

from __future__ import annotations

from typing import Any

from starlette.responses import Response

from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.rules import BATCH_LIMIT
from mnemolog.domain.values.schema import Command
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.native.memories import KEYED, NEW, adding, current_entry
from mnemolog.gateway.native.owners import body_of, with_owner
from mnemolog.gateway.operations import Operation
from mnemolog.gateway.responses import answer, described
from mnemolog.service.errors import invalid, refused

_FIELDS = (*KEYED.names, *NEW.names)


async def add(call: Call) -> Response:
    """Add memories. Those that are refused are null in `items`, and `problems` says why."""
    said = await parsing.parse_body(call)
    several = said.get("memories")
    if set(said) != {"memories"} or not isinstance(several, list) or not 1 <= len(several) <= BATCH_LIMIT:
        message = f"must be the only field: a list of 1 to {BATCH_LIMIT} memories"
        raise invalid(message, "body", "memories")
    commands = [_command(call, one, "body", "memories", nth) for nth, one in enumerate(several)]
    items: list[dict[str, Any] | None] = []
    problems = []
    for nth, outcome in enumerate(await call.ports.bus.send_many(call.context, commands)):
        if isinstance(outcome, Accepted):
            items.append(await current_entry(call, outcome.facts[0].subject))
        else:
            items.append(None)
            problems.append({"index": nth, **described(refused(outcome), call.request.scope["path"])})
    return answer({"items": items, "problems": problems})


def _command(call: Call, said: Any, *at: str | int) -> Command:
    """Return the command for one memory. Raises Problem, which names its place."""
    if not isinstance(said, dict):
        message = "must be a JSON object"
        raise invalid(message, *at, kind="dict_type")
    return adding(with_owner(call, said, _FIELDS, *at), *at)


_ONE = body_of(KEYED, NEW, optional=("key",))
BATCH = (
    Operation(
        method="POST",
        path="/memories/batch",
        operation_id="memories_add_many",
        handle=add,
        tag="Memories",
        summary="Keep many texts, each by itself; conflicts are named in `problems`",
        entrance="either",
        effect="write",
        body={
            "type": "object",
            "properties": {"memories": {"type": "array", "minItems": 1, "maxItems": BATCH_LIMIT, "items": _ONE}},
            "required": ["memories"],
        },
        example={
            "memories": [{"text": "Ann prefers dark mode.", "user": "ann"}, {"text": "Ann is vegan.", "user": "ann"}]
        },
        answer="Added",
        errors=(400, 403),
    ),
)
