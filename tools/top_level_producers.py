"""`from producers import Publisher`: the earlier name of `mnemolog.producers`, which still works.

The modules are the same objects under both names, so that an error that one raises can be caught with the other.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

from mnemolog.producers import *  # noqa: F403 -- whatever it offers, now and later
from mnemolog.producers import __all__ as __all__  # noqa: PLC0414 -- offered as well

__path__: list[str] = []  # makes this module a package


class _AliasFinder(MetaPathFinder, Loader):
    """Finds `producers.errors` as `mnemolog.producers.errors`, and so on."""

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
