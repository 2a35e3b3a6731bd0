"""Record the parameters of all that a release exports, which every later release must still accept.

`python -m tests.golden.make_signatures CHECKOUT`, once for each release. It only adds to `released-signatures.json`.
"""

from __future__ import annotations

import importlib
import inspect
import json
import pkgutil
import subprocess
import sys
import typing
from pathlib import Path

SIGNATURES = Path(__file__).with_name("released-signatures.json")
NAMES = Path(__file__).with_name("released-names.json")
_PACKAGES = ("mnemolog", "mnemolog.client", "mnemolog.producers", "mnemolog.consumers")


def describe_parameters(function) -> list[str]:
    """Return the parameters without types or default values, such as `["text", "metadata=", "*", "user="]`.

    `**options: Unpack[Options]` becomes the keys of `Options`, because the client rejects any other keyword.
    """
    described = []
    for parameter in inspect.signature(function).parameters.values():
        if parameter.kind is parameter.VAR_POSITIONAL:
            described.append("*args")
            continue

        is_keyword = parameter.kind in {parameter.KEYWORD_ONLY, parameter.VAR_KEYWORD}
        if is_keyword and "*" not in described:
            described.append("*")
        if parameter.kind is parameter.VAR_KEYWORD:
            described += _list_options(function, parameter.annotation)
        elif parameter.name != "self":
            described.append(parameter.name + ("" if parameter.default is parameter.empty else "="))
    return described


def _list_options(function, annotation) -> list[str]:
    if "Unpack[" not in str(annotation):
        return ["**kwargs"]

    if isinstance(annotation, str):
        defined = inspect.unwrap(function.__init__ if inspect.isclass(function) else function)
        annotation = eval(annotation, defined.__globals__)  # noqa: S307 -- our own source
    return [f"{key}=" for key in typing.get_args(annotation)[0].__annotations__]


def _list_exports() -> list[str]:
    """Return the exported names of the `mnemolog` that this process imports, as `module:name`."""
    modules = list(_PACKAGES)
    if importlib.util.find_spec("mnemolog.integrations"):
        folders = importlib.import_module("mnemolog.integrations").__path__
        adapters = [found.name for found in pkgutil.iter_modules(folders) if not found.name.startswith("_")]
        modules += [f"mnemolog.integrations.{adapter}" for adapter in adapters]

    exports = [f"{module}:{name}" for module, names in json.loads(NAMES.read_bytes()).items() for name in names]
    for module in filter(importlib.util.find_spec, modules):
        members = vars(importlib.import_module(module))
        own = [name for name, member in members.items() if getattr(member, "__module__", None) == module]
        exports += [f"{module}:{name}" for name in members.get("__all__", own) if not name.startswith("_")]
    return exports


def _is_ours(member) -> bool:
    return callable(member) and str(getattr(member, "__module__", "")).startswith("mnemolog")


def _describe_release() -> dict[str, list[str]]:
    """Return the parameters of each exported function, constructor and public method."""
    described, seen = {}, set()
    for export in _list_exports():
        try:
            member = pkgutil.resolve_name(export)
        except (ImportError, AttributeError):  # a name of a later release
            continue
        if not _is_ours(member) or typing.get_origin(member) or typing.is_typeddict(member) or member in seen:
            continue

        seen.add(member)
        callables = {export: member}
        if inspect.isclass(member):
            methods = inspect.getmembers(member, inspect.isroutine)
            callables |= {f"{export}.{name}": each for name, each in methods if name[0] != "_" and _is_ours(each)}
        for name, each in callables.items():
            try:
                described[name] = describe_parameters(each)
            except ValueError:  # an exception with Python's own constructor
                continue
    return described


def record_release(checkout: Path) -> None:
    command = [sys.executable, "-B", "-P", __file__, "--describe"]
    described = json.loads(subprocess.check_output(command, env={"PYTHONPATH": str(checkout.resolve())}))

    known = json.loads(SIGNATURES.read_bytes()) if SIGNATURES.exists() else {}
    for name, parameters in described.items():
        if " ".join(parameters) not in known.setdefault(name, []):
            known[name].append(" ".join(parameters))

    lines = [f" {json.dumps(name)}: {json.dumps(forms)}" for name, forms in sorted(known.items())]
    SIGNATURES.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    if sys.argv[1] == "--describe":
        json.dump(_describe_release(), sys.stdout)
    else:
        record_release(Path(sys.argv[1]))
