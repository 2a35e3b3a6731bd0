"""A pytest plugin that shrinks the product's page, batch and byte limits, so that ordinary tests cross many boundaries.

    .venv/bin/python -m pytest -p tests.support.small_limits tests/unit/service/erasure

The constants are replaced as their modules are compiled, so default arguments, derived constants and imported copies
all see the small values. Child processes keep the real limits. `catalogue` says which constants are shrunk.
"""

import ast
import sys
from importlib.machinery import PathFinder, SourceFileLoader

from tests.support.small_limits.catalogue import find_limits, is_shrunk, may_have_limits


def choose_small_value(name: str, value: int) -> int:
    """Return a few items' worth. Larger limits stay larger, so that confusing one limit with another still shows."""
    if "BYTES" in name or "CHARACTERS" in name:
        return min(value, 300 if value <= 128 << 10 else 900)
    return min(value, 2 if value <= 50 else 3 if value <= 500 else 4)


class _Shrinker(ast.NodeTransformer):
    """Wraps the given expressions in a call to `choose_small_value`."""

    def __init__(self, names: dict[ast.expr, str]) -> None:
        self._names = names

    def visit(self, node):
        if node not in self._names:
            return self.generic_visit(node)
        function = ast.parse(f"__import__('sys').modules[{__name__!r}].choose_small_value", mode="eval").body
        return ast.Call(function, [ast.Constant(self._names[node]), node], [])


class _ShrinkingLoader(SourceFileLoader):
    def get_code(self, fullname):
        source = self.get_data(self.path).decode()
        if not may_have_limits(source):
            return super().get_code(fullname)

        tree = ast.parse(source)
        names = {value: name for name, value in find_limits(fullname, tree) if is_shrunk(name)}
        if not names:
            return super().get_code(fullname)

        # Do not cache this code, or the next ordinary run would load it.
        return compile(ast.fix_missing_locations(_Shrinker(names).visit(tree)), self.path, "exec", dont_inherit=True)


class _ShrinkingFinder:
    @staticmethod
    def find_spec(name, path, target=None):
        spec = PathFinder.find_spec(name, path, target) if name.startswith("mnemolog.") else None
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _ShrinkingLoader(name, spec.origin)
        return spec


def pytest_addoption() -> None:
    """Install the import hook. No other pytest hook runs before `conftest.py` imports the product."""
    assert not any(name.startswith("mnemolog.") for name in sys.modules), "the product was imported too early"
    sys.meta_path.insert(0, _ShrinkingFinder)
