"""A newer export imports reversals and regenerations. An older one reverts nothing, and local decisions are kept."""

import uuid

import pytest

from mnemolog import Memory
from mnemolog.domain.chat.bookkeeping import ERASED_STEP
from mnemolog.domain.chat.transcript import ACCEPTS, FOLLOWS
from mnemolog.service.imports.ids import OwnerIds

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as memory:
        yield memory


@pytest.fixture
def source(memory):
    return memory.for_user(uuid.uuid4())


@pytest.fixture
def copy(memory):
    return memory.for_user(uuid.uuid4())


def bring(export, copy):
    """Import an export, and return the chat as a model would see it."""
    assert not copy.import_person(export, user=copy.user).problems
    return [message.text for message in copy.conversation("shop").messages(withdrawn=False)]


def test_each_undo_and_reversal_is_imported_once(source, copy):
    source.conversation("shop").add("user", "Hello!")
    exports = [source.export()]
    selection = {"conversation": "shop"}
    for expected in ([], ["Hello!"]) * 2:
        selection = {"of": source.undo(**selection).apply().id}
        exports.append(source.export())
        for export in reversed(exports):
            assert bring(export, copy) == expected


def test_the_undo_of_an_edit_is_imported(source, copy):
    chat = source.conversation("shop")
    typo = chat.add("user", "One.")
    edit = chat.begin_turn("Two.", edits=typo.id).question
    assert bring(source.export(), copy) == ["Two."]

    source.undo(conversation="shop", since=edit.created).apply()
    assert bring(source.export(), copy) == ["One."]


def test_importing_a_reversal_does_not_override_a_local_undo(source, copy):
    source.conversation("shop").add("user", "Hello!")
    bring(source.export(), copy)
    copy.undo(conversation="shop").apply()

    source.undo(of=source.undo(conversation="shop").apply().id).apply()
    assert bring(source.export(), copy) == []


@pytest.mark.parametrize("part_bytes", [1, 1_000_000])
def test_a_regenerated_answer_replaces_the_imported_one(source, copy, monkeypatch, part_bytes):
    monkeypatch.setattr("mnemolog.domain.copies.export_parts.PART_BYTES", part_bytes)
    chat = source.conversation("shop")
    answer = chat.begin_turn("When?").finish("At seven.")
    chat.begin_turn("Where?").finish("Here.")
    older = source.export()
    bring(older, copy)

    chat.regenerate(answer.id).finish("At nine.")
    for export in (source.export(), older):
        assert bring(export, copy) == ["When?", "At nine.", "Where?", "Here."]


def test_the_reversal_of_an_undo_imported_by_an_earlier_release_is_applied(source, copy, monkeypatch):
    source.conversation("shop").begin_turn("When?").finish("At seven.")
    undo = source.undo(conversation="shop").apply()
    older = source.export()
    with monkeypatch.context() as patch:
        patch.setattr(OwnerIds, "translate_undo", OwnerIds.translate_undo_unmarked)
        assert bring(older, copy) == []

    source.undo(of=undo.id).apply()
    for export in (source.export(), older):
        assert bring(export, copy) == ["When?", "At seven."]


@pytest.mark.parametrize("part_bytes", [1, 1_000_000])
@pytest.mark.parametrize("mark", [FOLLOWS, ACCEPTS, ERASED_STEP])
def test_a_link_in_metadata_points_to_the_imported_message_even_from_a_later_part(
    source, copy, monkeypatch, mark, part_bytes
):
    def link_to(message):
        return {mark: {"reply": message["id"]} if mark == ERASED_STEP else message["id"]}

    monkeypatch.setattr("mnemolog.domain.copies.export_parts.PART_BYTES", part_bytes)
    source.conversation("shop").add_many([{"role": "assistant", "text": "One."}, {"role": "user", "text": "Two."}])
    export = source.export()
    export["messages"][1]["metadata"] = link_to(export["messages"][0])
    bring(export, copy)

    first, second = copy.export()["messages"]
    assert second["metadata"] == link_to(first)
