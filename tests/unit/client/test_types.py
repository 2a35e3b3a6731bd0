"""The client's literal types are those of the service, and a type checker notices mistakes in calls."""

import subprocess
import sys
from pathlib import Path
from typing import Literal, get_args, get_origin, get_type_hints

import pytest

from mnemolog import client
from mnemolog.service.conversations import models as conversations
from mnemolog.service.corrections import erasure_plan_models, undo_models
from mnemolog.service.memories import models as memories
from mnemolog.service.recall import models as recall
from tests.support.examples import read_programs

pytestmark = pytest.mark.unit
PROGRAM = """\
from mnemolog import Memory
from mnemolog.client import recall, requests

memory = Memory()
talk = memory.conversation("chat")
talk.add("user", "Hello")
talk.add("usr", "Hello")  # wrong
talk.messages()[0].role == "usr"  # wrong
talk.messages(limit=5).next, memory.conversations(limit=5).next
memory.given("1")[0].status == "deleted"  # wrong
memory.context("Hello").items[0].kind == "fact"  # wrong
memory.list(order="desc")  # wrong
memory.add_many([{"text": "Hello", "key": "greeting"}])
memory.add_many([{"txt": "Hello"}])  # wrong
memory.undo(conversation="chat").apply(leave_out=["1"]).changes
memory.undo(conversation="chat").apply(leave=["1"])  # wrong
recall.get_context("Hello", prefer_users=False)  # wrong
requests.add("Hello", None, pined=True)  # wrong
"""


def list_values(annotation):
    if get_origin(annotation) is Literal:
        return set(get_args(annotation))
    return set().union(*map(list_values, get_args(annotation)))


@pytest.mark.parametrize(
    "model",
    [
        conversations.Message,
        memories.Entry,
        memories.Version,
        recall.ContextItem,
        recall.GivenItem,
        undo_models.UndoChange,
        undo_models.UndoConflict,
        erasure_plan_models.ErasureItem,
    ],
)
def test_the_clients_literal_types_match_the_values_that_the_service_sends(model):
    hints = get_type_hints(getattr(client, model.__name__))
    sent = {name: list_values(field.annotation) for name, field in model.model_fields.items() if name in hints}
    assert any(sent.values())
    assert {name: list_values(hints[name]) for name in sent} == sent


def test_mypy_reports_exactly_the_expected_errors(tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    for page in ("../README", "pipeline/publish", "pipeline/query", "pipeline/replay", "pipeline/retention"):
        (tmp_path / f"{Path(page).name}_page.py").write_text("".join(read_programs(f"{page}.md")), "utf-8")
    command = [sys.executable, "-m", "mypy", *map(str, tmp_path.glob("*.py"))]
    printed = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False).stdout
    noticed = {int(line.split(":")[1]) for line in printed.splitlines() if "program.py:" in line and " error: " in line}
    assert noticed == {number for number, line in enumerate(PROGRAM.splitlines(), 1) if "# wrong" in line}, printed
    assert "_page.py:" not in printed, printed
