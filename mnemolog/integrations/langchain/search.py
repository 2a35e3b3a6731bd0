"""The search tool for LangChain. See `_look_ups.py` for why it returns only a placeholder."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence

from langchain_core.messages import AIMessage, AnyMessage, BaseMessage, ToolMessage
from langchain_core.tools import StructuredTool

from mnemolog.client import Context
from mnemolog.domain.chat.look_ups import DESCRIPTION, NAME, NOT_STORED
from mnemolog.integrations._look_ups import SCHEMA

SEARCH_TOOL = StructuredTool(name=NAME, description=DESCRIPTION, args_schema=SCHEMA, func=lambda **_: NOT_STORED)


def is_placeholder(message: BaseMessage) -> bool:
    """Return whether a message is the search tool's placeholder. Calls rejected by a guard have a different result."""
    return isinstance(message, ToolMessage) and message.text == NOT_STORED


def list_look_ups(steps: Sequence[BaseMessage]) -> dict[str, str]:
    """Return the arguments of the search tool's finished calls, by call id."""
    finished_ids = {get_call_id(step) for step in steps if is_placeholder(step)}
    calls = [call for step in steps if isinstance(step, AIMessage) for call in step.tool_calls if call["name"] == NAME]
    return {str(call["id"]): json.dumps(call["args"], default=str) for call in calls if call["id"] in finished_ids}


def show_found(step: AnyMessage, found: Mapping[str, Context]) -> AnyMessage:
    """Replace a placeholder with its search results. Other steps are returned unchanged."""
    context = found.get(get_call_id(step))
    return step.model_copy(update={"content": context.text}) if context and is_placeholder(step) else step


def get_call_id(message: BaseMessage) -> str:
    """Return a tool result's call id, or "" for other messages."""
    return message.tool_call_id if isinstance(message, ToolMessage) else ""
