"""Check that a run covers every route, command and MCP tool, unless it is excused."""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Mapping
from typing import Any, cast

from bench.team.excused import EXCUSED
from bench.team.phases import PHASES
from bench.team.steps import Command, Context, Request
from mnemolog.cli.main import parser
from mnemolog.gateway.app import operations
from mnemolog.gateway.mcp.tools import server


def list_offered() -> set[str]:
    """Return the names of all routes, commands and MCP tools."""
    names = {f"{operation.method} {operation.path}" for operation in operations()}
    for name, command in _find_subcommands(parser()).items():
        names |= {f"{name} {verb}" for verb in _find_subcommands(command)} or {name}
    tools = asyncio.run(server(cast("Any", None)).list_tools())
    return names | {f"tool {tool.name}" for tool in tools}


def list_measured() -> set[str]:
    """Return the names that the phases cover on either runtime. For a command, both `audit` and `audit show` count."""
    names: set[str] = set()
    for on_kafka in (False, True):
        for phase in PHASES.values():
            for step in phase(Context(on_kafka)):
                names.update(step.covers)
                if isinstance(step, Request):
                    names.add(step.route)
                elif isinstance(step, Command) and not step.module:
                    words = step.line.split()
                    names |= {words[0], " ".join(words[:2])}
    return names


def find_gaps() -> list[str]:
    """Return a message for each name that is neither measured nor excused, and for each obsolete excuse."""
    unmeasured = list_offered() - list_measured()
    excused = {name for names in EXCUSED.values() for name in names}
    return [
        *(
            f"{name}: add a step to bench/team/phases, or an excuse to excused.py"
            for name in sorted(unmeasured - excused)
        ),
        *(
            f"{name}: remove it from bench/team/excused.py, as it is measured or gone"
            for name in sorted(excused - unmeasured)
        ),
    ]


def _find_subcommands(command: argparse.ArgumentParser) -> Mapping[str, argparse.ArgumentParser]:
    actions = command._actions  # noqa: SLF001 -- argparse has no public way to list subcommands
    return next((action.choices for action in actions if isinstance(action.choices, dict)), {})
