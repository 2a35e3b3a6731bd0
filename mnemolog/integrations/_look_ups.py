"""Run the search tool's calls for a framework, whose saved state no erasure reaches.

1. The framework's tool searches nothing. It returns a placeholder, which is all that checkpoints and sessions get.
2. Before each model call, the adapter runs the look-ups of the newest question, and puts their texts into that request.
3. So a run can resume in any process, and what is undone or erased during a run is not in its next request.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mnemolog.client import AsyncMemory, Context, NotFound, recall
from mnemolog.client.requests import make_request
from mnemolog.domain.chat import look_ups

SCHEMA: dict[str, Any] = look_ups.describe_tools("responses")[0]["parameters"]
_IMPOSSIBLE = Context(look_ups.GIVEN_FULL, [], 0, 0)


async def run_look_ups(
    memory: AsyncMemory,
    calls: Mapping[str, Any],
    question_id: str | None,
    context: Context,
    options: Mapping[str, Any],
) -> dict[str, Context]:
    """Return what each call finds beyond the `context` and the calls before it. `calls` has the arguments by call id.

    `options` has the conversation's address, and the options of the context. Without a question, nothing is found.
    """
    impossible = dict.fromkeys(calls, _IMPOSSIBLE)
    if question_id is None:
        return impossible

    filters = recall.prepare_context_options({name: value for name, value in options.items() if name != "budget"})
    texts = look_ups.add_texts({}, [(item.id, item.text) for item in context.items])
    known = {"given": recall.list_sources(context), "texts": texts}

    found = {}
    for call_id, arguments in calls.items():
        request = make_request("look_ups.run", dict, id=question_id, arguments=arguments, **known, **filters)
        try:
            body = await memory.send(request)
        except NotFound:  # The question was erased during the run.
            return impossible
        found[call_id] = recall.parse_context(body["context"])
        known = {"given": body["given"], "texts": body["texts"]}
    return found
