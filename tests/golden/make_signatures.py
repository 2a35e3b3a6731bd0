"""Record the parameters and fields of all that a release exports, which every later release must still have.

`python -m tests.golden.make_signatures CHECKOUT`, once for each release. It only adds to `released-signatures.json` and
`released-fields.json`.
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
FIELDS = Path(__file__).with_name("released-fields.json")
MODULES = (
    "mnemolog",
    "mnemolog.client",
    "mnemolog.producers",
    "mnemolog.consumers",
    "mnemolog.client.bringing",
    "mnemolog.client.importer",
    "mnemolog.client.requests",
    "mnemolog.faust_app",
)
"""What the manual of any release offers to programs, besides the adapters in `mnemolog.integrations`."""


def list_fields(cls) -> list[str]:
    """Return the public fields and properties of a class, and the keys of a typed dict."""
    names = {name for name, _ in inspect.getmembers_static(cls, inspect.isdatadescriptor)}
    for listing in ("__dataclass_fields__", "__pydantic_fields__", "__required_keys__", "__optional_keys__"):
        names.update(getattr(cls, listing, ()))

    foreign = {name for base in cls.__mro__ if not _is_ours(base) for name in vars(base)}
    return sorted(name for name in names - foreign if not name.startswith("_"))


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


def _has_module(name: str) -> bool:
    parent = name.rpartition(".")[0]
    return (not parent or _has_module(parent)) and importlib.util.find_spec(name) is not None


def _list_exports() -> list[str]:
    """Return the exported names of the `mnemolog` that this process imports, as `module:name`."""
    modules = list(MODULES)
    if _has_module("mnemolog.integrations"):
        folders = importlib.import_module("mnemolog.integrations").__path__
        adapters = [found.name for found in pkgutil.iter_modules(folders) if not found.name.startswith("_")]
        modules += [f"mnemolog.integrations.{adapter}" for adapter in adapters]

    exports = [f"{module}:{name}" for module, names in json.loads(NAMES.read_bytes()).items() for name in names]
    for module in filter(_has_module, modules):
        members = vars(importlib.import_module(module))
        own = [name for name, member in members.items() if getattr(member, "__module__", None) == module]
        exports += [f"{module}:{name}" for name in members.get("__all__", own) if not name.startswith("_")]
    return exports


def _is_ours(member) -> bool:
    return callable(member) and str(getattr(member, "__module__", "")).startswith("mnemolog")


def _describe_release() -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return the form of each exported function, constructor and public method, and the fields of each class."""
    forms, fields, seen = {}, {}, set()
    for export in _list_exports():
        try:
            member = pkgutil.resolve_name(export)
        except (ImportError, AttributeError):  # a name of a later release
            continue
        if not _is_ours(member) or typing.get_origin(member) or member in seen:
            continue

        seen.add(member)
        callables = {} if typing.is_typeddict(member) else {export: member}
        if inspect.isclass(member):
            methods = inspect.getmembers(member, inspect.isroutine)
            callables |= {f"{export}.{name}": each for name, each in methods if name[0] != "_" and _is_ours(each)}
            fields[export] = list_fields(member)
        for name, each in callables.items():
            try:
                forms[name] = [" ".join(describe_parameters(each))]
            except ValueError:  # an exception with Python's own constructor
                continue
    return forms, fields


def _add_entries(file: Path, entries: dict[str, list[str]]) -> None:
    known = json.loads(file.read_bytes()) if file.exists() else {}
    for name, values in entries.items():
        known[name] = list(dict.fromkeys([*known.get(name, ()), *values]))

    lines = [f" {json.dumps(name)}: {json.dumps(values)}" for name, values in sorted(known.items()) if values]
    file.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def record_release(checkout: Path) -> None:
    command = [sys.executable, "-B", "-P", __file__, "--describe"]
    forms, fields = json.loads(subprocess.check_output(command, env={"PYTHONPATH": str(checkout.resolve())}))
    _add_entries(SIGNATURES, forms)
    _add_entries(FIELDS, fields)


if __name__ == "__main__":
    if sys.argv[1] == "--describe":
        json.dump(_describe_release(), sys.stdout)
    else:
        record_release(Path(sys.argv[1]))
