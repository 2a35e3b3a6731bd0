"""The search tool for the SDK. See `_look_ups.py` for why it returns only a placeholder."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from agents import FunctionTool, UserError
from agents.tool_context import ToolContext

from mnemolog.client import Context
from mnemolog.domain.chat.look_ups import DESCRIPTION, NAME, NOT_STORED
from mnemolog.integrations._look_ups import SCHEMA


async def _return_placeholder(context: ToolContext[Any], _arguments: str) -> str:
    if context.run_config is None or context.run_config.call_model_input_filter is None:
        message = "mnemolog's search_tool works only in a run with `run_config=session.recall()`"
        raise UserError(message)
    return NOT_STORED


search_tool = FunctionTool(NAME, DESCRIPTION, SCHEMA, _return_placeholder, strict_json_schema=False)
"""Lets an agent search the current user's memory. All agents and sessions can share this object."""


def list_look_ups(steps: Sequence[Any]) -> dict[str, Any]:
    """Return the arguments of the search tool's finished calls, by call id."""
    calls = {step.get("call_id"): step for step in steps if isinstance(step, dict) and step.get("name") == NAME}
    finished_ids = [step["call_id"] for step in steps if _is_placeholder(step)]
    return {call_id: calls.get(call_id, {}).get("arguments", "") for call_id in finished_ids}


def show_found(step: Any, found: Mapping[str, Context]) -> Any:
    """Replace a placeholder with its search results. Other steps are returned unchanged."""
    return {**step, "output": found[step["call_id"]].text} if _is_placeholder(step) else step


def _is_placeholder(item: Any) -> bool:
    return isinstance(item, dict) and item.get("type") == "function_call_output" and item.get("output") == NOT_STORED
