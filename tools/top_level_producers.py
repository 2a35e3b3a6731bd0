"""Keep `from producers import Publisher` working as an alias for `mnemolog.producers`.

Both names refer to the same module objects, so exceptions can be caught under either name.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

from mnemolog.producers import *  # noqa: F403 -- re-export everything
from mnemolog.producers import __all__ as __all__  # noqa: PLC0414 -- also re-exported

__path__: list[str] = []  # makes this module a package


class _AliasFinder(MetaPathFinder, Loader):
    """Resolves `producers.*` to `mnemolog.producers.*`."""

    def find_spec(self, fullname: str, path: object = None, target: object = None) -> ModuleSpec | None:
        del path, target
        return ModuleSpec(fullname, self) if fullname.startswith(f"{__name__}.") else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(f"mnemolog.{spec.name}")
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restore the module's original name."""
        if module.__spec__ is not None and isinstance(module.__spec__.loader_state, ModuleSpec):
            module.__spec__ = module.__spec__.loader_state


sys.meta_path.insert(0, _AliasFinder())
