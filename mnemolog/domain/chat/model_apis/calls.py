"""Find the tool calls that a program must run before its model can answer.

APIs keep adding kinds of tool calls, so we recognise them by structure. A call has a tool name or result id, is not
flagged as a provider-run tool, and has no result in the same reply. A hosted web search is therefore part of an answer.

    Chat Completions  {"id": "c1", "type": "function", "function": {"name": "pay", "arguments": "{…}"}}
    Responses         {"type": "function_call", "call_id": "c1", "name": "pay", "arguments": "{…}"}
    Anthropic         {"type": "tool_use", "id": "c1", "name": "pay", "input": {…}}
    Gemini            {"function_call": {"name": "pay", "args": {…}}}
    Bedrock           {"toolUse": {"toolUseId": "c1", "name": "pay", "input": {…}}}
    Vercel            {"type": "tool-call", "toolCallId": "c1", "toolName": "pay", "input": {…}}
    Vercel's UI       {"type": "tool-pay", "toolCallId": "c1", "state": "output-available", "input": {…}, "output": …}
"""

from __future__ import annotations

import json
import re
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping
from typing import Any

Item = Mapping[str, Any]
"""A call, result or other part of a reply, in its API's format."""

CALL_FIELDS = ("tool_calls", "toolCalls", "function_call", "functionCall", "invalid_tool_calls")
LOST_ARGUMENTS = "mnemolog.lost_arguments"
"""Marks a step whose arguments were too large to store. Its calls may have run, but cannot be offered again."""
NEXT_STEP: Item = {"type": "step-start"}
"""Vercel's AI SDK runs tools itself, and uses this part to mark the start of each further model request."""

# Matches the suffix of types such as `function_call`, `tool_use`, `tool_call_chunk` or `mcp_approval_request`.
_CALL_WORD = r"(?:[._-](?:call|use)|approval_request)(?:[._-](?:chunk|delta))?$"
_CALL_TYPE = re.compile(rf"{_CALL_WORD}|^tool-input-start$")
# These match the fields that wrap a call or a result, such as `functionCall` or `toolResult`.
_CALL_HOLDER = re.compile(r"(?:tool|function)_?(?:call|use|invocation)", re.IGNORECASE)
_RESULT_HOLDER = re.compile(r"(?:tool|function)_?(?:result|response)", re.IGNORECASE)
# Matches types such as `tool_result`, `function_call_output` or `tool-output-denied`.
_RESULT_TYPE = re.compile(r"(?:result|output|response)$|^tool-(?:output-|(?:input-)?error$)")
_HOSTED_TYPE = re.compile("server|hosted|mcp")  # as in `server_tool_use` or `mcp_call`

# The field names that APIs use for a call's id, arguments and result content. The first one found is used.
_LINK_FIELDS = ("call_id", "tool_call_id", "toolCallId", "toolUseId", "tool_use_id")
_ARGUMENT_FIELDS = ("arguments", "input", "args", "action", "actions", "operation", "parameters")
_CONTENT_FIELDS = ("content", "response", "output", "result", "errorText", "error")
# Fields to exclude when a built-in tool's arguments are given as top-level fields of the call.
_ENVELOPE_FIELDS = frozenset(
    (*_LINK_FIELDS, *_ARGUMENT_FIELDS, "id", "type", "name", "index", "status", "execution", "caller", "created_by")
)


def list_calls(metadata: Mapping[str, Any]) -> list[dict[str, str]]:
    """Return the `id`, `name` and `arguments` of each call in the metadata of a converted message.

    `id` is "" if the API has none. `arguments` is JSON text, unless the model's output was invalid or truncated.
    """
    calls = [read_call(call) for call in list_field_calls(metadata) if not _is_hosted(call)]
    if isinstance(parts := metadata.get("parts"), list):
        # Skip duplicates, since LangChain lists each call in both `tool_calls` and the content.
        known_ids = {"", *(call["id"] for call in calls)} if calls else ()
        calls += [call for call in map(read_call, select_open_calls(map(unwrap, parts))) if call["id"] not in known_ids]
    return [call for call in calls if call["id"] or call["name"]]


def format_call(call: Mapping[str, str]) -> dict[str, Any]:
    """Convert a call from `list_calls` to an element of OpenAI's `tool_calls`."""
    return {"id": call["id"], "type": "function", "function": {"name": call["name"], "arguments": call["arguments"]}}


def list_field_calls(message: Item, names: Iterable[str] = CALL_FIELDS) -> list[Item]:
    """Return the tool calls in a message's fields outside its content, such as OpenAI's `tool_calls`."""
    calls: list[Item] = []
    for name in names:
        if value := message.get(name):
            elements = value if isinstance(value, list | tuple) else [value]
            calls += [_flatten_call(element) for element in elements if isinstance(element, Mapping)]
    return calls


def list_items(metadata: Mapping[str, Any]) -> list[Item]:
    """Return the parts in the metadata of a converted message, each with a `type`."""
    parts = metadata.get("parts")
    return [*map(unwrap, parts)] if isinstance(parts, list) else []


def unwrap(part: Any) -> Item:
    """Normalise a part so that it has a `type`. Gemini and Bedrock use the field name instead."""
    if not isinstance(part, Mapping):
        return {}
    # Unwrap LangChain's envelope.
    if part.get("type") == "non_standard" and isinstance(value := part.get("value"), Mapping):
        return value
    if part.get("type") in (None, "tool-invocation"):
        for name, field in part.items():
            if isinstance(field, Mapping) and _CALL_HOLDER.fullmatch(str(name)):
                return {**field, "type": field.get("type") or "tool_call"}
            if isinstance(field, Mapping) and _RESULT_HOLDER.fullmatch(str(name)):
                return {**field, "type": "tool_result"}
    return part


def is_call(item: Item) -> bool:
    """Return whether a part is a tool call, whether the program or the provider runs it."""
    # A tool part of Vercel's UI messages has the tool's name in its type.
    return bool(_CALL_TYPE.search(_get_type(item))) or ("toolCallId" in item and ("input" in item or "state" in item))


def is_result(item: Item) -> bool:
    """Return whether a part or a message is the result of a call."""
    if "state" in item or is_approval(item):
        return False
    return item.get("role") == "tool" or bool(_RESULT_TYPE.search(_get_type(item)))


def find_content_field(result: Item) -> str:
    """Return the name of the field that contains a result's content."""
    return next((name for name in _CONTENT_FIELDS if name in result), "content")


def is_approval(part: object) -> bool:
    """Return whether a part is a user's approval or denial in Vercel's AI SDK. A result follows in either case."""
    return isinstance(part, Mapping) and part.get("type") == "tool-approval-response"


def is_denied(item: Item) -> bool:
    """Return whether a Vercel AI SDK part is a user's denial, or a call that contains one."""
    decision = item.get("approval", item if is_approval(item) else None)
    return isinstance(decision, Mapping) and decision.get("approved") is False


def is_partial(item: Item) -> bool:
    """Return whether a Vercel UI message part is a call whose input was still streaming."""
    return item.get("state") in ("input-streaming", "partial-call")


def link_approvals(items: Iterable[Item]) -> dict[str, str]:
    """Map Vercel's approval request ids to call ids, because a decision only references its request."""
    links = {}
    for item in items:
        match item:
            case {"approvalId": str(request_id), "toolCallId": str(call_id)}:
                links[request_id] = call_id
            case {"approvalId": str(request_id), "toolCall": {"toolCallId": str(call_id)}}:
                links[request_id] = call_id
            case _:
                pass
    return links


def pair_finished(items: Iterable[Item]) -> list[tuple[Item, Item]]:
    """Pair tool calls with their results in the same reply. Calls that the provider runs are skipped."""
    own_calls: list[Item] = []
    results: dict[int, Item] = {}  # Keyed by the call's index in `own_calls`.
    # Maps each key from `get_key` to the indexes of the calls that are still waiting for a result.
    waiting: dict[str, deque[int]] = defaultdict(deque)

    for item in items:
        places = waiting[get_key(item)]
        if is_result(item):
            if places:  # A preliminary Vercel result leaves its call open.
                results[places[0] if item.get("preliminary") else places.popleft()] = item
        elif is_call(item) and not _is_hosted(item) and ("toolCallId" in item or _is_plain(item)):
            if _has_result(item):
                results[len(own_calls)] = item
            else:
                places.append(len(own_calls))
            own_calls.append(item)
    return [(own_calls[place], results[place]) for place in sorted(results)]


def select_open_calls(items: Iterable[Item]) -> list[Item]:
    """Return a reply's tool calls whose results the model has not seen. Calls that the provider runs are skipped.

    A result closes its call immediately, except in Vercel's SDK (whose parts have a `toolCallId`), where the model only
    sees it when the next step starts.
    """
    open_calls: dict[int, Item] = {}
    positions_by_key: dict[str, list[int]] = {}
    closed_by_next_step: list[int] = []

    for position, item in enumerate(items):
        answered: list[int] = []
        if item.get("type") == NEXT_STEP["type"]:
            answered = closed_by_next_step
            closed_by_next_step = []
        elif is_result(item):
            answered = positions_by_key.pop(get_key(item), [])
        elif is_call(item) and not _is_hosted(item) and (_get_link(item) or _get_name(item) or _is_plain(item)):
            open_calls[position] = item
            positions_by_key.setdefault(get_key(item), []).append(position)
            answered = [position] if _has_result(item) else []

        if "toolCallId" in item:  # In Vercel's SDK, the call stays open until the next step shows the model its result.
            closed_by_next_step += answered
        else:
            for call_position in answered:
                open_calls.pop(call_position, None)
    return [*open_calls.values()]


def read_call(call: Item) -> dict[str, str]:
    """Return the `id`, `name` and `arguments` of a call in any format."""
    name = _get_name(call)
    arguments = get_arguments(call)
    if not name and not _is_plain(call):  # A built-in tool, such as OpenAI's `shell_call`.
        name = re.sub(_CALL_WORD, "", _get_type(call))
        arguments = arguments or {field: value for field, value in call.items() if field not in _ENVELOPE_FIELDS}
    if not arguments or has_free_text(call) or not isinstance(arguments, str):
        arguments = json.dumps(arguments or {}, ensure_ascii=False, default=str)
    return {"id": get_id(call), "name": name, "arguments": arguments}


def has_free_text(call: Item) -> bool:
    """Return whether a call's input is free text rather than JSON."""
    return _get_type(call).startswith("custom")


def get_id(item: Item) -> str:
    """Return the id that links a call with its result, or ""."""
    call_id = _get_link(item) or str(item.get("id") or "")
    return "" if call_id == "null" else call_id  # Mistral's client uses the string "null" by default.


def get_key(item: Item) -> str:
    """Return the key that links a call with its result: its id, or else its tool's name."""
    return get_id(item) or _get_name(item)


def get_arguments(call: Item) -> Any:
    """Return a call's arguments in their original format, or None."""
    return next((call[name] for name in _ARGUMENT_FIELDS if call.get(name)), None)


def _flatten_call(call: Item) -> Item:
    """Move the fields in a call's `function` or `custom` to the top level."""
    holders = (call.get(_get_type(call)), call.get("function"))
    inner: Item = next((holder for holder in holders if isinstance(holder, Mapping)), {})
    fields = {
        name: value for name, value in {**inner, **call}.items() if value not in (None, "") and value is not inner
    }
    return {**fields, "type": "custom_tool_call" if call.get("type") == "custom" else "tool_call"}


def _is_hosted(call: Item) -> bool:
    """Return whether the provider runs a tool call itself, as with a web search."""
    kind = _get_type(call)
    if "approval" in kind or call.get("execution") == "client":
        return False
    return bool(
        (_HOSTED_TYPE.search(kind) and "toolCallId" not in call)
        or call.get("execution") == "server"
        or any(call.get(name) for name in ("providerExecuted", "tool_type", "toolType"))
        or (isinstance(place := call.get("environment"), Mapping) and _get_type(place).startswith("container"))
        # LiteLLM returns Anthropic's server-side calls like ordinary ones, so recognise them by their id prefix.
        or get_id(call).startswith(("srvtoolu_", "mcptoolu_"))
    )


def _has_result(call: Item) -> bool:
    """Return whether a call contains its own result or denial, as Vercel's UI message parts do."""
    has_ended = str(call.get("state")).startswith(("output", "result")) or is_denied(call)
    return has_ended or any(call.get(name) for name in ("output", "result"))


def _is_plain(call: Item) -> bool:
    return _get_type(call).startswith(("tool_call", "tool_use", "function"))


def _get_link(item: Item) -> str:
    """Return the call id from a dedicated field. In OpenAI's Responses API, `id` identifies the item instead."""
    return next((str(item[name]) for name in _LINK_FIELDS if item.get(name)), "")


def _get_name(call: Item) -> str:
    """Return the tool's name, or "". In Vercel's UI messages, the type "tool-pay" names the tool "pay"."""
    name = call.get("name") or call.get("toolName")
    return str(name or (_get_type(call).removeprefix("tool-") if "state" in call else ""))


def _get_type(item: Item) -> str:
    return kind if isinstance(kind := item.get("type"), str) else ""
