"""A memory's pin is stored, listed, kept in its history and undone like its text."""

import pytest

from mnemolog.domain.values.ids import slot_of

pytestmark = pytest.mark.unit


@pytest.fixture
def texts(call):
    return lambda **query: [entry["text"] for entry in call("memories.page", **query)["items"]]


def test_lists_filter_by_pin_in_order_of_creation(call, texts):
    tea, _, nuts, gone = (
        call("memories.add", text=text, user="ann", pinned=pinned)
        for text, pinned in [("tea", False), ("rum", False), ("nuts", True), ("gone", True)]
    )
    call("memories.add", text="tabs", user="ann", agent="coder", pinned=True)
    call("memories.add", text="bob's", user="bob", pinned=True)
    call("memories.retire", id=gone["id"])
    assert call("memories.update", id=tea["id"], pinned=True)["pinned"] is nuts["pinned"] is True
    assert texts(user="ann", agent="assistant", pinned=True) == ["tea", "nuts"]
    assert sorted(texts(user="ann", pinned=True)) == ["nuts", "tabs", "tea"]
    assert sorted(texts(pinned=True)) == ["bob's", "nuts", "tabs", "tea"]
    assert (texts(user="ann", pinned=False), texts(user="ann", pinned=True, retired=True)) == (["rum"], ["gone"])
    first = call("memories.page", user="ann", agent="assistant", pinned=True, limit=1)
    assert texts(user="ann", agent="assistant", pinned=True, after=first["next"]) == ["nuts"]
    call("people.erase", user="ann")
    assert texts(user="ann", agent="assistant", pinned=True) == []


def test_people_who_share_a_slot_do_not_share_pins(call, context, texts):
    tenant = context().principal.tenant
    slot = slot_of(tenant, "assistant", "ann")
    other = next(name for name in map(str, range(10**6)) if slot_of(tenant, "assistant", name) == slot)
    call("memories.add", text="theirs", user=other, pinned=True)
    assert texts(user="ann", agent="assistant", pinned=True) == []


def test_a_write_without_the_pin_field_keeps_the_pin_and_an_undo_restores_it(call, texts):
    diet = {"user": "ann", "key": "diet"}
    call("memories.add", text="no nuts", pinned=True, **diet)
    assert call("memories.add", text="no peanuts", **diet)["pinned"]
    entry = call("memories.add", text="no peanuts", pinned=False, conversation="bad", **diet)
    assert texts(user="ann", pinned=True) == []
    changes = call("memories.history", id=entry["id"])["items"][-1]["changes"]
    assert {"field": "pinned", "before": True, "after": False} in changes
    undo = call("undo.apply", conversation="bad", user="ann")
    assert texts(user="ann", pinned=True) == ["no peanuts"]
    call("undo.apply", of=undo["id"])
    assert texts(user="ann", pinned=True) == []
