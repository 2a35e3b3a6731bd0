"""Every name released in the client, publishers and integrations can still be imported and called."""

import json
import pkgutil
import re
from dataclasses import replace
from pathlib import Path

import pytest

from mnemolog.client.importer import Problem
from tests.golden.make_signatures import FIELDS, MODULES, SIGNATURES, describe_parameters, list_fields

pytestmark = pytest.mark.unit
RELEASED = json.loads((Path(__file__).parents[1] / "golden" / "released-names.json").read_bytes())
FORMS = json.loads(SIGNATURES.read_bytes())
RELEASED_FIELDS = json.loads(FIELDS.read_bytes())
EXCUSED = {
    r"mnemolog\.client\.things:[a-z]+$": "the client's own decoders; their one argument works by position",
    r"mnemolog\.producers\.transport:Transport\.send$": "a protocol, whose one argument is passed by position",
    r"mnemolog\.client\.ways:Way$": "it was a protocol, which cannot be called",
}
"""Names that were importable but never exported, and whose parameters have changed."""


def find_break(released, current):
    """Return why a call with the released signature would now fail, or None."""
    (old_positional, old_keywords), (new_positional, new_keywords) = split_form(released), split_form(current)
    places = list(new_positional)
    for place, name in enumerate(old_positional):
        has_place = place < len(places) and (places[place] == name or name in new_keywords)
        if not has_place and "*args" not in places and name != "*args":
            return f"{name} is no longer accepted at its position"

    old, new = old_positional | old_keywords, new_positional | new_keywords
    if (lost := old.keys() - new.keys() - {"*args", "**kwargs"}) and "**kwargs" not in new:
        return f"{sorted(lost)} are no longer accepted"
    if required := [name for name, is_required in new.items() if is_required and not old.get(name)]:
        return f"{required} are now required"
    return None


def split_form(form):
    """Return the positional and the keyword-only parameters, each with whether it is required."""
    star = form.index("*") if "*" in form else len(form)
    return [
        {name.removesuffix("="): not name.endswith("=") and not name.startswith("*") for name in names}
        for names in (form[:star], form[star + 1 :])
    ]


@pytest.mark.parametrize(
    ("current", "breaks"),
    [
        ("a b= * c=", False),
        ("a= b= c= d= * e=", False),
        ("a b= * **kwargs", False),
        ("a other= * b= c=", False),
        ("*args * **kwargs", False),
        ("a other= * c=", True),
        ("b= a= * c=", True),
        ("a * b= c=", True),
        ("a b=", True),
        ("a b * c=", True),
        ("a b= * c= d", True),
    ],
)
def test_a_parameter_change_counts_as_a_break_if_an_old_call_would_fail(current, breaks):
    assert bool(find_break(["a", "b=", "*", "c="], current.split())) == breaks


def name_module(export):
    return export.partition(":")[0]


@pytest.mark.parametrize("module", sorted(set(map(name_module, FORMS))))
def test_every_released_call_signature_is_still_accepted(module):
    breaks = {}
    for export in FORMS:
        if name_module(export) != module or any(re.match(pattern, export) for pattern in EXCUSED):
            continue

        current = describe_parameters(pkgutil.resolve_name(export))
        for form in FORMS[export]:
            if reason := find_break(form.split(), current):
                breaks[export] = f"({form}) became ({' '.join(current)}): {reason}"

    assert breaks == {}


@pytest.mark.parametrize("module", sorted(set(map(name_module, RELEASED_FIELDS))))
def test_each_released_field_still_exists(module):
    exports = [export for export in RELEASED_FIELDS if name_module(export) == module]
    released = {(export, field) for export in exports for field in RELEASED_FIELDS[export]}
    current = {(export, field) for export in exports for field in list_fields(pkgutil.resolve_name(export))}
    assert released - current == set()


def test_each_module_that_the_manual_imports_is_recorded():
    root = Path(__file__).parents[2]
    pages = [root / "README.md", *root.glob("docs/**/*.md"), *root.glob("examples/*.py")]
    text = "\n".join(page.read_text("utf-8") for page in pages)
    assert set(re.findall(r"from (mnemolog(?!\.integrations)[\w.]*) import", text)) <= set(MODULES)


@pytest.mark.parametrize("name", ["empty_notes", "is_empty_page"])
def test_the_problem_class_accepts_both_the_old_and_the_new_field_name(name):
    problem = Problem("empty", **{name: True})
    assert (problem.empty_notes, problem.is_empty_page) == (True, True)
    assert replace(problem, origin="notes.md").empty_notes
    assert replace(problem, **{name: False}) == Problem("empty")


@pytest.mark.parametrize("module", RELEASED)
def test_each_released_name_still_exists(module):
    for name in RELEASED[module]:
        assert pkgutil.resolve_name(f"{module}:{name}") is not None


def test_a_logger_keeps_its_name_when_its_module_moves():
    """Operators filter logs and configure alerts by logger name."""
    root = Path(__file__).parents[2]
    sources = [path.read_text("utf-8") for path in (root / "mnemolog").rglob("*.py")]
    names = {name for source in sources for name in re.findall(r'getLogger\("([\w.]+)"\)', source)}
    assert set(json.loads((root / "tests" / "golden" / "released-loggers.json").read_bytes())) <= names
