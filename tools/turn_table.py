"""Render the table of turn behaviour for each entry point, based on the contract tests.

The sources are parsed instead of imported, so the frameworks do not need to be installed.
"""

from __future__ import annotations

import ast
from pathlib import Path
from typing import Any

_ROOT = Path(__file__).parents[1]
_SUITE = "tests/contract/test_turn_contract.py"
_DRIVERS = "tests/support/turn_drivers"


def render_table() -> str:
    """Return the table and its numbered notes. Raises ValueError if a driver names a test that does not exist."""
    cases = {
        node.name.removeprefix("test_"): ast.get_docstring(node)
        for node in _parse(_ROOT / _SUITE)
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")
    }
    modules = _read_literals(_parse(_ROOT / _DRIVERS / "__init__.py"))["MODULES"]
    drivers = [_read_driver(_ROOT / _DRIVERS / f"{module}.py") for module in modules]
    if unknown := {name for driver in drivers for name in (*driver["limits"], *driver["notes"])} - cases.keys():
        message = f"{_SUITE} has no test_{min(unknown)}"
        raise ValueError(message)
    numbers: dict[str, int] = {}

    def render_cell(driver: dict[str, Any], case: str) -> str:
        verdict = "**no**" if case in driver["limits"] else "yes"
        note = driver["limits"].get(case) or driver["notes"].get(case)
        return f"{verdict} ({numbers.setdefault(note, len(numbers) + 1)})" if note else verdict

    lines = [f"| | {' | '.join(driver['title'] for driver in drivers)} |", "|---" * (len(drivers) + 1) + "|"]
    lines += [
        f"| {row} | {' | '.join(render_cell(driver, case) for driver in drivers)} |" for case, row in cases.items()
    ]
    return "\n".join([*lines, "", *(f"{number}. {note}" for note, number in numbers.items())])


def _read_driver(path: Path) -> dict[str, Any]:
    (driver,) = [node for node in _parse(path) if isinstance(node, ast.ClassDef) and node.name.endswith("Driver")]
    return {"limits": {}, "notes": {}} | _read_literals(driver.body)


def _read_literals(statements: list[ast.stmt]) -> dict[str, Any]:
    return {
        name: ast.literal_eval(node.value)
        for node in statements
        if isinstance(node, ast.Assign)
        and (name := ast.unparse(node.targets[0])) in {"MODULES", "title", "limits", "notes"}
    }


def _parse(path: Path) -> list[ast.stmt]:
    return ast.parse(path.read_text("utf-8")).body
