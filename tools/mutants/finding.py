"""Find the mutants of a file, and rewrite the file so that each one can be switched on through `probe`.

There are three kinds of mutants:

1. A *condition*, or one clause of it, is always true or always false.
2. A *bound* is off by one: `<` and `<=` are swapped, a `+ 1` is lost, or an argument of `min` or `max` is lost.
3. A *member* is missing from a constant, from a list that is searched or looped over, or from a `case A() | B()`.

Code that only logs, words a message or serves the type checker is left alone.
"""

from __future__ import annotations

import ast
import copy
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any

_LOGGING = re.compile(r"(self\.)?_?(log|logger|logging|warnings)\.")
_STATIC = re.compile(r"TYPE_CHECKING|__name__ ==|sys\.(platform|version_info)|os\.name")
_UNCHANGED_FIELDS = {"annotation", "returns", "decorator_list", "pattern", "exc"}
_SWAPPED = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
_Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Mutant:
    """One wrong change. `constant` names the constant that it changes, if any."""

    path: str
    line: int
    scope: str
    change: str
    constant: str = field(default="", compare=False)

    @property
    def key(self) -> str:
        """A name that stays the same if the code around the mutant is edited, or the file moves to another folder."""
        return f"{PurePosixPath(self.path).name} {self.scope}: {self.change}"

    def __str__(self) -> str:
        return f"{self.path}:{self.line} {self.scope}: {self.change}"


def list_mutants(path: str, source: bytes) -> list[Mutant]:
    """Return all mutants of a file."""
    rewriter = _Rewriter(path, {})
    rewriter.visit(ast.parse(source), ast.Pass())
    return rewriter.found


def plant_mutants(path: str, source: bytes, numbers: Mapping[Mutant, int]) -> str:
    """Return the source with switches for the numbered mutants, and with probes wherever their constants are used."""
    module = ast.parse(source)
    _Rewriter(path, numbers).visit(module, ast.Pass())
    futures = sum(isinstance(node, ast.ImportFrom) and node.module == "__future__" for node in module.body)
    module.body.insert(
        futures + (ast.get_docstring(module) is not None), ast.parse("from mnemolog import _probe").body[0]
    )
    return ast.unparse(ast.fix_missing_locations(module))


class _Rewriter:
    """Walks a file from the leaves up. It lists every mutant in `found`, and plants those that have a number."""

    def __init__(self, path: str, numbers: Mapping[Mutant, int]) -> None:
        self.found: list[Mutant] = []
        self._path = path
        self._numbers = numbers
        self._scopes: list[str] = []
        self._is_in_function = False
        self._constant = ""
        self._seen: Counter[tuple[str, str]] = Counter()

    def visit(self, node: Any, parent: ast.AST, *, is_condition: bool = False) -> Any:
        """Return the node with its mutants planted."""
        if _is_cosmetic(node):
            return node

        # Describe the mutants first, because planting those of the children changes the node's text.
        outcomes = self._number(node, _list_outcomes(node, parent, is_condition=is_condition))
        operators = self._number(node, _list_operators(node))
        members = self._number(node, _list_members(node, parent, is_constant=bool(self._constant)))
        original = _abstract_operands(node) if operators else None
        self._visit_children(node, is_condition=is_condition)

        if isinstance(node, ast.Match):
            node.cases = [part for case in node.cases for part in self._split_case(case)]
        if members:
            node = _plant_members(node, members)
        if original:
            node = _call_probe("apply", original, _make_dict(operators), *_list_operands(node))
        if self._is_in_function and isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Load):
            node = self._touch_constant(node)
        return _call_probe("force", node, _make_dict(outcomes)) if outcomes else node

    def _visit_children(self, node: ast.AST, *, is_condition: bool) -> None:
        before = self._scopes, self._is_in_function, self._constant
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                self._scopes = [*self._scopes, name]
                self._is_in_function |= isinstance(node, _Function)
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                if name.isupper() and not self._is_in_function:
                    self._scopes, self._constant = [*self._scopes, name], name
            case _:
                pass

        passes_on = (is_condition and isinstance(node, ast.BoolOp)) or _is_negation(node)
        for name, value in ast.iter_fields(node):
            if name not in _UNCHANGED_FIELDS:
                is_inner = passes_on or name in {"test", "ifs", "guard"}
                children = [
                    self.visit(child, node, is_condition=is_inner) if isinstance(child, ast.AST) else child
                    for child in (value if isinstance(value, list) else [value])
                ]
                setattr(node, name, children if isinstance(value, list) else children[0])
        self._scopes, self._is_in_function, self._constant = before

    def _number(self, node: Any, changes: Iterator[tuple[str, Any]]) -> dict[int, Any]:
        """Add the described changes to `found`, and return those to plant, by number."""
        planted = {}
        for change, replacement in changes:
            scope = ".".join(self._scopes)
            self._seen[scope, change] += 1
            repetition = f" (#{count})" if (count := self._seen[scope, change]) > 1 else ""
            mutant = Mutant(self._path, node.lineno, scope, change + repetition, self._constant)
            self.found.append(mutant)
            if mutant in self._numbers:
                planted[self._numbers[mutant]] = replacement
        return planted

    def _split_case(self, case: ast.match_case) -> list[ast.match_case]:
        """Turn `case A() | B():` into one case for each pattern, whose guard can switch it off."""
        patterns = case.pattern.patterns if isinstance(case.pattern, ast.MatchOr) else []
        parts, is_planted = [], False
        for pattern in patterns:
            off = self._number(pattern, iter([(f"case without {_quote(pattern)}", ast.Constant(value=False))]))
            guard = _call_probe("force", case.guard or ast.Constant(value=True), _make_dict(off))
            parts.append(ast.match_case(pattern, guard, case.body))
            is_planted |= bool(off)
        return parts if is_planted else [case]

    def _touch_constant(self, node: ast.Name | ast.Attribute) -> ast.expr:
        name = node.id if isinstance(node, ast.Name) else node.attr
        if not name.isupper():
            return node
        numbers = [
            number
            for mutant, number in self._numbers.items()
            if mutant.constant == name and (mutant.path == self._path or not name.startswith("_"))
        ]
        return _call_probe("touch", node, ast.parse(repr(numbers), mode="eval").body) if numbers else node


def _is_cosmetic(node: ast.AST) -> bool:
    match node:
        case ast.Expr(value=ast.Call(func=called)):
            return bool(_LOGGING.match(ast.unparse(called)))
        case ast.Assign(targets=[ast.Name(id="message")], value=ast.IfExp()):
            return True
        case ast.If(test=test, body=body, orelse=orelse):
            return bool(_STATIC.search(ast.unparse(test))) or all(map(_is_cosmetic, body + orelse))
        case _:
            return isinstance(node, ast.JoinedStr | ast.Assert) or getattr(node, "name", "") == "__repr__"


def _is_negation(node: ast.AST) -> bool:
    return isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Not)


def _quote(node: ast.AST) -> str:
    text = ast.unparse(node)
    return f"`{text[:99]}…`" if text[100:] else f"`{text}`"


# ---- conditions ------------------------------------------------------------------------------------------------------


def _list_outcomes(node: ast.AST, parent: ast.AST, *, is_condition: bool) -> Iterator[tuple[str, ast.expr]]:
    """Yield the outcomes to force on a condition. A clause only gets the outcome that takes it out of the condition."""
    outcomes = []
    if isinstance(parent, ast.BoolOp) and isinstance(node, ast.expr):
        # The last operand of `name or "default"` is a value and not a condition.
        if is_condition or node is not parent.values[-1] or isinstance(node, ast.Compare) or _is_negation(node):
            outcomes = [isinstance(parent.op, ast.And)]
    elif is_condition and isinstance(node, ast.expr) and not (_is_negation(parent) or isinstance(node, ast.Constant)):
        if isinstance(parent, ast.While):
            outcomes = [False]
        else:
            outcomes = [isinstance(node.op, ast.Or)] if isinstance(node, ast.BoolOp) else [True, False]
    elif isinstance(node, ast.Compare) and isinstance(parent, ast.Return | ast.Lambda | ast.GeneratorExp):
        outcomes = [True, False]

    for outcome in outcomes:
        yield f"{_quote(node)} is always {str(outcome).lower()}", ast.Constant(outcome)


# ---- bounds ----------------------------------------------------------------------------------------------------------


def _list_operators(node: ast.AST) -> Iterator[tuple[str, ast.expr]]:
    """Yield the changes of a bound, each as a function of the node's operands."""
    changed: list[Callable[[Any], Any]] = []
    match node:
        case ast.Compare(ops=operators):
            changed = [_swap_operator(place) for place, operator in enumerate(operators) if type(operator) in _SWAPPED]
        case ast.BinOp(op=ast.Add() | ast.Sub(), right=ast.Constant(value=1)):
            changed = [lambda node: node.left]
        case ast.Call(func=ast.Name(id="min" | "max"), args=[first, second], keywords=[]):
            if not any(isinstance(argument, ast.Starred) for argument in (first, second)):
                changed = [lambda node: node.args[0], lambda node: node.args[1]]
        case _:
            pass

    for change in changed:
        function = _abstract_operands(node)
        function.body = change(function.body)
        yield f"{_quote(node)} becomes {_quote(change(node))}", function


def _swap_operator(place: int) -> Callable[[ast.Compare], ast.Compare]:
    def swap(node: ast.Compare) -> ast.Compare:
        operators = list(node.ops)
        operators[place] = _SWAPPED[type(operators[place])]()
        return ast.Compare(node.left, operators, node.comparators)

    return swap


def _list_operands(node: Any) -> list[ast.expr]:
    if isinstance(node, ast.Compare):
        return [node.left, *node.comparators]
    return [node.left, node.right] if isinstance(node, ast.BinOp) else list(node.args)


def _abstract_operands(node: Any) -> ast.Lambda:
    """Return `lambda x0, x1: x0 < x1` for `f() < g()`, so that the probe evaluates each operand only once."""
    names = [ast.Name(f"x{place}") for place in range(len(_list_operands(node)))]
    body = copy.copy(node)
    body.left, body.right, body.comparators, body.args = names[0], names[1], names[1:], names
    return ast.Lambda(ast.arguments([], [ast.arg(name.id) for name in names], None, [], [], None, []), body)


# ---- members ---------------------------------------------------------------------------------------------------------


def _list_members(node: ast.AST, parent: ast.AST, *, is_constant: bool) -> Iterator[tuple[str, int]]:
    """Yield the place of each member that may be left out. Other tuples are records, which need all of their fields."""
    is_listed = (
        isinstance(node, ast.Set)
        or (is_constant and isinstance(parent, ast.Assign | ast.AnnAssign))
        or (
            isinstance(parent, ast.Compare)
            and isinstance(parent.ops[0], ast.In | ast.NotIn)
            and node is not parent.left
        )
        or (isinstance(parent, ast.For | ast.comprehension) and node is parent.iter)
        or (
            isinstance(parent, ast.Call)
            and ast.unparse(parent.func).endswith(("set", "isinstance", "startswith", "endswith", "fromkeys"))
            and not (isinstance(node, ast.BinOp) and ast.unparse(parent.func) != "isinstance")
        )
    )
    if is_listed and not (isinstance(node, ast.BinOp) and not isinstance(parent, ast.Call)):
        members = _split_members(node)
        for place, member in enumerate(members if members[1:] else []):
            yield f"without {_quote(member)}", place


def _split_members(node: ast.AST) -> list[ast.expr]:
    match node:
        case ast.Set(elts=members) | ast.List(elts=members) | ast.Tuple(elts=members):
            return members
        case ast.Dict(keys=keys, values=values):
            return [key or value for key, value in zip(keys, values, strict=True)]
        case ast.BinOp(op=ast.BitOr(), left=left, right=right):  # the classes of `isinstance(value, A | B)`
            return [*(_split_members(left) or [left]), right]
        case _:
            return []


def _plant_members(node: Any, places: Mapping[int, int]) -> ast.expr:
    if isinstance(node, ast.BinOp):
        node = ast.Tuple(_split_members(node))
    for number, place in places.items():
        is_on = _call_probe("is_on", ast.Constant(number))
        if isinstance(node, ast.Dict):
            node.values[place] = ast.IfExp(is_on, ast.Dict([], []), ast.Dict([node.keys[place]], [node.values[place]]))
            node.keys[place] = None
        else:
            node.elts[place] = ast.Starred(ast.IfExp(is_on, ast.Tuple([]), ast.Tuple([node.elts[place]])))
    return node  # type: ignore[no-any-return]


def _call_probe(name: str, *arguments: ast.expr) -> ast.expr:
    return ast.Call(ast.Attribute(ast.Name("_probe"), name), list(arguments), [])


def _make_dict(values: Mapping[int, ast.expr]) -> ast.expr:
    keys: Sequence[ast.expr | None] = [ast.Constant(number) for number in values]
    return ast.Dict(list(keys), list(values.values()))
