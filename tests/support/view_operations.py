"""Find the source lines that create view operations, and report those that a set of facts never executes."""

import ast
import sys
from pathlib import Path
from typing import get_args

from mnemolog.domain.values.view_ops import RowOp
from mnemolog.projections import views
from mnemolog.projections.projector import project

_FOLDER = Path(views.__file__).parent
_OPERATIONS = {kind.__name__: kind for kind in get_args(RowOp)}


def list_unreached_operations(facts):
    """Return the file and line of each `Put`, `Rank` and so on that projecting these facts does not execute."""
    reached = set()

    def on_event(frame, event, _argument):
        if event == "call" and frame.f_code.co_name in {"__new__", "<lambda>"}:
            kind = frame.f_locals.get("_cls")
            if kind in _OPERATIONS.values():
                reached.add((Path(frame.f_back.f_code.co_filename).name, frame.f_back.f_lineno, kind.__name__))

    previous = sys.getprofile()
    sys.setprofile(on_event)
    try:
        for fact in facts:
            project(fact)
    finally:
        sys.setprofile(previous)
    return sorted(set(_list_operations()) - reached)


def _list_operations():
    for path in _FOLDER.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in _OPERATIONS:
                yield path.name, node.lineno, node.func.id
