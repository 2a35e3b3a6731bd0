"""Report unknown tool arguments. The MCP library would drop them silently, and a model would assume they worked."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from mcp.server.mcpserver import Context, MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from mcp_types import CallToolResult, InputRequiredResult, TextContent
from pydantic_core import to_json

from mnemolog.service.spelling import guess_name

_MAX_NAMES = 8
_MAX_NAME_CHARACTERS = 40
_PRECAUTIONS = ("dry_run", "preview")
"""Arguments that a model may use to request a dry run. If we ignored them, the change would really be made."""
_CONNECTION = ("user", "agent")
"""Arguments that a model may pass to select another user or agent. Only the connection can choose those."""


class CarefulServer(MCPServer[Any]):
    """An MCP server that runs a tool call despite unknown arguments, and lists them as `ignored` in the result.

    If an unknown argument asks for a dry run of a tool that writes, the call is rejected instead.
    """

    async def call_tool(
        self, name: str, arguments: dict[str, Any], context: Context[Any, Any] | None = None
    ) -> CallToolResult | InputRequiredResult:
        """Call a tool, and name any ignored arguments in its result.

        Raises ToolError, including when a writing tool is asked for a dry run.
        """
        tool = next((tool for tool in await self.list_tools() if tool.name == name), None)
        parameters = [] if tool is None else list(tool.input_schema["properties"])
        unknown = _find_unknown(arguments, parameters)

        if tool and tool.annotations and not tool.annotations.read_only_hint:
            for argument in unknown:
                if guess_name(argument, _PRECAUTIONS) and arguments.get(argument) not in (False, "false"):
                    message = f"nothing was done: {name} has no argument `{argument}`, and has no dry run"
                    raise ToolError(message)

        result = await super().call_tool(name, arguments, context)
        if unknown and isinstance(result, CallToolResult) and result.structured_content is not None:
            structured = {**result.structured_content, "ignored": _explain(name, unknown, parameters)}
            text = TextContent(type="text", text=to_json(structured, indent=2).decode())
            return result.model_copy(update={"structured_content": structured, "content": [text]})
        return result


def _find_unknown(arguments: Mapping[str, Any], parameters: Sequence[str]) -> list[str]:
    """Return the names of unknown arguments. Skip empty values, which clients send for omitted arguments."""
    return [name for name, value in arguments.items() if name not in parameters and value not in (None, "", [], {})]


def _explain(tool: str, unknown: Sequence[str], parameters: Sequence[str]) -> str:
    names = ", ".join(f"`{name[:_MAX_NAME_CHARACTERS]}`" for name in unknown[:_MAX_NAMES])
    more = " and more" if len(unknown) > _MAX_NAMES else ""
    explanation = f"{names}{more} had no effect: {tool} takes only {', '.join(parameters)}."
    if any(guess_name(name, _CONNECTION) for name in unknown[:_MAX_NAMES]):
        return f"{explanation} The connection decides whose memory this is."
    return f"{explanation} Anything else belongs into metadata." if "metadata" in parameters else explanation
