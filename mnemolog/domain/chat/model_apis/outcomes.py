"""Read a tool call's outcome in any API's format: what the tool returned, and whether it failed.

SDKs that run tools themselves, such as Vercel's, put the results in the reply. Those calls are *finished*.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple

from mnemolog.domain.chat.model_apis import calls
from mnemolog.domain.chat.model_apis.calls import Item
from mnemolog.domain.chat.model_apis.parts import join_parts
from mnemolog.domain.chat.model_apis.results import OnLoss, format_result

Failure = Literal["failed", "denied"]
FAILURE = "mnemolog.failure"
"""Marks a result whose call did not succeed. Its value is a `Failure`."""
_FAILURES: Mapping[str, Failure] = {
    # Failure statuses in Bedrock, LangChain and OpenAI's Responses API.
    **dict.fromkeys(("error", "failed"), "failed"),
    # Failure types and states in Vercel's AI SDK.
    **dict.fromkeys(("tool-error", "tool-input-error", "tool-output-error"), "failed"),
    **dict.fromkeys(("output-error", "error-text", "error-json"), "failed"),
    **dict.fromkeys(("denied", "tool-output-denied", "output-denied", "execution-denied"), "denied"),
}
_FAILED_OUTPUTS = ("error-text", "error-json", "execution-denied")


class Outcome(NamedTuple):
    """The text of a result, and its `failure`, if any."""

    text: str
    failure: Failure | None = None


class Finished(NamedTuple):
    """A tool call, in the format of `read_call`, together with its outcome."""

    call: dict[str, str]
    outcome: Outcome


def read_outcome(result: Item) -> Outcome:
    """Read the outcome from a result, a denial, or a call that contains its own result."""
    return Outcome(read_result(result), read_failure(result))


def read_result(result: Item, *, on_loss: OnLoss | None = None) -> str:
    """Return the text of a result. For a denial, this is the user's reason."""
    if calls.is_denied(result):
        return str(result.get("approval", result).get("reason") or "")

    content = result.get(calls.find_content_field(result), "")
    if isinstance(content, list):
        text, other_parts = join_parts(content, by_assistant=False)
        content = content if other_parts else text
    return content if isinstance(content, str) else format_result(content, on_loss=on_loss)


def read_failure(result: Item) -> Failure | None:
    """Return the failure reported by a result or its message's metadata, if any."""
    if calls.is_denied(result):
        return "denied"
    if result.get("is_error") or result.get("isError"):
        return "failed"

    labels = [result.get(name) for name in (FAILURE, "status", "state", "type")]
    if "toolCallId" in result and isinstance(result.get("output"), Mapping):
        labels.append(result["output"].get("type"))
    return next((_FAILURES[label] for label in labels if isinstance(label, str) and label in _FAILURES), None)


def find_failures(results: Mapping[str, object]) -> dict[str, Failure]:
    """Return the failed tool results by key.

    Only Vercel's output types are checked, because a `status` field could be part of the tool's data.
    """
    kinds = {key: value.get("type") for key, value in results.items() if isinstance(value, Mapping)}
    return {key: _FAILURES[str(kind)] for key, kind in kinds.items() if kind in _FAILED_OUTPUTS}


def list_finished(items: Iterable[Item]) -> list[Finished]:
    """Return the tool calls that have a result in the same reply. Calls that the provider runs are skipped."""
    return [Finished(calls.read_call(call), read_outcome(result)) for call, result in calls.pair_finished(items)]


def format_finished(finished: Iterable[Finished]) -> list[dict[str, Any]]:
    """Format finished calls as parts in a plain format that `list_finished` can read back."""
    parts: list[dict[str, Any]] = []
    for call, (text, failure) in finished:
        result = {"type": "tool_result", "id": call["id"], "name": call["name"], "output": text}
        parts += [{"type": "tool_call", **call}, {**result, FAILURE: failure} if failure else result]
    return parts
