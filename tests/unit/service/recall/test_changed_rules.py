"""An import outdates the answers that repeat what it has changed or removed, and no others."""

import pytest

from mnemolog import SHARED, Memory
from mnemolog.client.importer import import_items, read_exports

pytestmark = pytest.mark.unit
PAGE = """# Needs

Damaged goods are refunded if all of these hold:

- the claim comes within 30 days
- 2 photos are attached

Members who return damaged goods in person at any branch get a voucher for their next order.
"""
QUESTION = "What about a refund for damaged goods?"
DAYS, PHOTOS, VOUCHER = "For a refund, you have 30 days.", "A refund needs 2 photos.", "The refund is a voucher."


@pytest.mark.parametrize(
    ("old", "new", "outdated"),
    [
        ("30", "14", {DAYS}),
        (PAGE.splitlines()[-1], "", {VOUCHER}),
        ("get a", "do not get a", {VOUCHER}),
        ("order.", "order if it is large.", {VOUCHER}),
        ("30 days", "**30 days**", set()),
        ("# Needs", "# Needs\n\n## Germany", set()),
        ("# Needs", "# Help", set()),
    ],
    ids=["figure", "removed", "negated", "condition", "emphasis", "label", "heading"],
)
def test_an_import_marks_only_answers_affected_by_its_changes_as_outdated(tmp_path, old, new, outdated):
    with Memory(":memory:", model="hashing", settings={"shared": True}) as memory:

        def publish(page, *answers):
            (tmp_path / "shop.md").write_text(page)
            import_items(memory, read_exports([tmp_path]), user=SHARED)
            given = [{"id": entry.id, "version": entry.version} for entry in memory.list(user=SHARED)]
            for answer in answers:
                memory.conversation(answer, user="ann").add("assistant", answer, given=given)

        publish(PAGE, DAYS, PHOTOS, VOUCHER)
        publish(PAGE.replace(old, new), "A claim for a refund comes within 14 days.")
        items = memory.context(QUESTION, user="ann", include=["messages"], threshold=0).items

    assert len(items) == 4
    assert {item.text for item in items if item.outdated} == outdated
