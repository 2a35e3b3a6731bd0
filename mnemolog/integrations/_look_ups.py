"""Run search tool calls without storing their results in the framework's state, which we cannot erase.

1. The framework's tool only returns a placeholder, so checkpoints and sessions never contain the results.
2. Before each model call, the adapter runs the latest question's searches and inserts the results into the request.
3. A run can therefore resume in any process, and anything undone or erased mid-run is absent from its next request.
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
    """Run the model's searches, and return the results by call id. `calls` maps ids to arguments.

    Items in `context` or in earlier results are excluded. `options` identifies the conversation and holds the context
    options. If `question_id` is None, no searches are run.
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
