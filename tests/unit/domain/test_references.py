"""Every text field of a command must declare whose data it can refer to."""

from typing import Any, Literal, get_args, get_origin

import pytest
from pydantic import BaseModel

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.domain.references import REFERENCES, find_reference, is_actor
from mnemolog.domain.values.schema import Command
from mnemolog.folder.sharing.protocol import PROGRAM_ACTOR
from mnemolog.service.context import OPERATOR

pytestmark = pytest.mark.unit


def list_undeclared(kind, owner=None, field=""):
    """Return the undeclared text fields nested in a type."""
    if isinstance(kind, type) and issubclass(kind, BaseModel):
        fields = [(name, info) for name, info in kind.model_fields.items() if not find_reference(kind, name)]
        return {found for name, info in fields for found in list_undeclared(info.annotation, kind, name)}
    if get_origin(kind) is Literal:
        return set()
    if kind in (str, Any, dict, list, object):
        return {f"{owner.__name__}.{field}"}
    return {found for member in get_args(kind) for found in list_undeclared(member, owner, field)}


def test_every_text_field_of_every_command_is_declared():
    undeclared = {field for command in COMMANDS.values() for field in list_undeclared(command)}
    assert not undeclared, "declare these in mnemolog/domain/references.py"


def test_an_ambiguous_field_name_is_declared_with_its_class():
    assert not {"id", "name", "memory", "message", "space", "session"} & REFERENCES.keys()


def test_an_undeclared_nested_text_field_is_detected():
    class Note(BaseModel):
        copy_to: list[str] | None = None
        urgent: bool = False

    class Send(Command):
        parts: tuple[Note, ...]

    assert list_undeclared(Send) == {"Note.copy_to"}


def test_program_actors_are_distinguished_from_user_names():
    assert all(map(is_actor, (PROGRAM_ACTOR, OPERATOR, "token/first-token", "client/c-1")))
    assert not any(map(is_actor, ("ann", "token", "team/ann")))
