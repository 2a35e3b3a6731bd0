"""The phases of a run. The largest reads come first, and the phases that change or delete data come last."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from bench.team.phases import commands, loading, mcp, routes, streams
from bench.team.steps import Context, Step

PHASES: Mapping[str, Callable[[Context], Iterator[Step]]] = {
    "load": loading.load,
    "streams": streams.read_streams,
    "audits": routes.read_audits,
    "routes": routes.call_native_routes,
    "compatible": routes.call_compatible_routes,
    "console": routes.open_console_pages,
    "mcp": mcp.call_tools,
    "commands": commands.run_everyday_commands,
    "copies": commands.make_copies,
    "deletions": commands.delete_data,
}
