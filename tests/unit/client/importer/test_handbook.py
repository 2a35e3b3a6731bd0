"""A shared handbook is stored in self-contained units, which are updated when its files change."""

import json
import shutil
from dataclasses import replace

import pytest

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client.importer import ExportedMemory, import_items, read_exports
from mnemolog.client.importer.readers.handbook import parse_page
from mnemolog.domain.sharing import SHARING_IS_OFF

pytestmark = pytest.mark.unit
REFUND = "Staff may refund up to {} euros without a manager."
LUNCH = "Lunch is served at noon."
CONDITIONS = "A refund is paid only if all of these hold:\n- the order is new\n- a photo was sent"
PAGE = f"---\ntitle: Shop\n---\n# Refunds\n\n{CONDITIONS}\n\n## Limits\n\n| City | Meals |\n|---|---|\n| Oslo | 44 |\n"


def read(page):
    return [unit.text for unit in parse_page(page.split("\n")).units]


@pytest.mark.parametrize(
    ("page", "units"),
    [
        ("Only if:\n\n- a\n- b\n\nLater.", ["Only if:\n- a\n- b", "Later."]),
        ("Only if:\n\n- a\n\n<!-- why -->\n\n* b\n\n\u2022 c", ["Only if:\n- a\n- b\n- c"]),
        ("Only if:\n- a\n  - b\n  - c\n- d", ["Only if:\n- a\n[- b\n- c]\n- d"]),
        ("Do:\n\n1. a\n1. b\n\nMind it.\n\n3. c\n\n```\nx\n```", ["Do:\n1. a\n2. b\nMind it.\n3. c\n```\nx\n```"]),
        ("Q: Who pays?\n\nA: We do.\n\n**Taxis**\n\nNever.", ["Q: Who pays?\n\nA: We do.", "**Taxis**\n\nNever."]),
        (
            "In euros.\n\n| City | Meals |\n|---|---|\n| Oslo | 44 |\n| Rome | |",
            ["In euros. (one row of a table) City: Oslo | Meals: 44", "In euros. (one row of a table) City: Rome"],
        ),
        ('---\nid: 1\ntitle: "UK: leave"\n---\n## Days\n30.', ["UK: leave / Days: 30."]),
        ("---\n# draft\ntitle: >-\n  Leave in\n  Spain\nid: 1\n---\n# Leave in Spain\n30.", ["Leave in Spain: 30."]),
        ("+++\ntitle = 'Leave'\n+++\n30.", ["Leave: 30."]),
        ("# Rules\n## Never share a key\n## Notes", ["Rules: Never share a key"]),
        ("Use [the form].\n\n[the form]: https://example.com/f", ["Use [the form](https://example.com/f)."]),
        ("---\ntitle: Sick leave\n---\n# Sick Leave\n30.", ["Sick Leave: 30."]),
        (
            "#Pay\n\n##Salary bands\n\nAsk in:\n\n#help\n\n#1 rule",
            ["Pay / Salary bands: Ask in:\n\n#help", "Pay / Salary bands: #1 rule"],
        ),
        ("# Lunch\n\nAt noon.\n```", ["Lunch: At noon."]),
    ],
)
def test_a_page_is_split_into_self_contained_passages(page, units):
    assert [unit.text for unit in parse_page(page.split("\n"), by_paragraph=True).units] == units


def test_each_part_of_a_long_list_repeats_the_introduction_and_is_marked_incomplete():
    items = [f"{number}. Check the seal of crate {number} and sign for it." for number in range(1, 81)]
    parts = [part.split("\n") for part in read("\n".join(["Before shipping:", *items]))]
    assert [part[:2] for part in parts] == [[f"(incomplete: part {n} of 3)", "Before shipping:"] for n in (1, 2, 3)]
    assert [line for part in parts for line in part[2:]] == items


@pytest.fixture
def memory():
    with Memory(":memory:", model="hashing", settings={"shared": True}) as opened:
        yield opened


def share(memory, folder, *, write=True, **pages):
    folder.mkdir(exist_ok=True)
    for name, text in pages.items():
        (folder / f"{name}.md").write_bytes(text if isinstance(text, bytes) else text.encode())
    return import_items(memory, read_exports([folder]), user=SHARED, write=write)


def share_as_released(memory, folder, **pages):
    """Store each paragraph and item by itself, as release 0.5.0 did."""
    for name, text in pages.items():
        (folder / f"{name}.md").write_text(text)
    import_items(memory, [replace(note, page=None) for note in read_exports([folder])], user=SHARED)


def list_texts(memory, **conditions):
    """Return the shared texts without the names of their files."""
    entries = memory.iterate(user=SHARED, **conditions)
    return sorted(entry.text.removeprefix(f"{entry.metadata.get('source')}: ") for entry in entries)


def find(memory, words):
    (entry,) = [entry for entry in memory.iterate(user=SHARED) if words in entry.text]
    return entry


def test_shared_lists_and_table_rows_are_recalled_intact_but_personal_notes_are_split(memory, tmp_path):
    share(memory, tmp_path, shop=PAGE)
    memory.wait_indexed(user=SHARED)
    assert " ".join(CONDITIONS.split()) in memory.context("When is a refund paid?", user="ann").text
    assert "City: Oslo | Meals: 44" in memory.context("Limits for meals in Oslo?", user="ann").text
    assert import_items(memory, read_exports([tmp_path]), user="ann").new_memories == 3


def test_a_page_gives_the_same_units_in_any_encoding_and_line_ending(memory, tmp_path):
    share(memory, tmp_path, shop=PAGE)
    for saved in (
        PAGE.replace("\n", "\r\n").encode("utf-8-sig"),
        PAGE.replace("\n", "\r").encode("utf-16"),
        "\n" + PAGE.replace("\n", " \n"),
        PAGE.replace(" ", "\N{NO-BREAK SPACE}"),
        f"```markdown\n{PAGE}```\n",
    ):
        report = share(memory, tmp_path, shop=saved)
        assert (report.memories, report.new_memories, report.retired, report.notices) == (2, 0, 0, [])


def test_a_pin_moves_with_its_edited_rule_as_the_dry_run_predicts(memory, tmp_path):
    share(memory, tmp_path, shop=REFUND.format(500), office=LUNCH)
    for words in ("500", "Lunch"):
        memory.update(find(memory, words).id, pinned=True)

    preview = share(memory, tmp_path, shop=REFUND.format(75), office="", write=False)
    assert list_texts(memory, pinned=True) == [LUNCH, REFUND.format(500)]
    assert share(memory, tmp_path) == preview
    assert [item.text for item in memory.context("Good morning!", user="ann").items] == [f"shop: {REFUND.format(75)}"]
    moved, ended = sorted(preview.notices, reverse=True)
    assert f"its pin moves to 'shop: {REFUND.format(75)}'" in moved
    assert f"{LUNCH}' is retired; its pin is removed" in ended

    share(memory, tmp_path, shop=REFUND.format(500))
    assert list_texts(memory) == list_texts(memory, pinned=True) == [REFUND.format(500)]


def test_the_pin_of_a_removed_row_is_not_moved_to_a_different_row(memory, tmp_path):
    header = "| City | Hotel per night | Meals per day |\n|---|---|---|\n"
    share(memory, tmp_path, limits=f"{header}| Oslo | 190 | 44 |\n| Rome | 150 | 38 |")
    memory.update(find(memory, "Oslo").id, pinned=True)
    assert "its pin is removed" in share(memory, tmp_path, limits=f"{header}| Rome | 160 | 38 |").notices[0]
    assert list_texts(memory, pinned=True) == []


@pytest.mark.parametrize("call", ["add_many", "update", "retire"])
def test_an_interrupted_import_loses_no_pin(memory, tmp_path, monkeypatch, call):
    share(memory, tmp_path, shop=REFUND.format(500))
    memory.update(find(memory, "500").id, pinned=True)
    write = getattr(memory, call)

    def write_and_stop(*arguments, **options):
        write(*arguments, **options)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(memory, call, write_and_stop)
        with pytest.raises(KeyboardInterrupt):
            share(memory, tmp_path, shop=REFUND.format(75))
    assert REFUND.format(75) in list_texts(memory, pinned=True)

    assert "is removed" not in " ".join(share(memory, tmp_path).notices)
    assert list_texts(memory) == list_texts(memory, pinned=True) == [REFUND.format(75)]


@pytest.mark.parametrize("keeps_metadata", [True, False])
def test_reimport_retires_a_tagged_rule_and_reports_a_manually_corrected_one(memory, tmp_path, keeps_metadata):
    share(memory, tmp_path, shop=REFUND.format(500), office=LUNCH)
    rule = find(memory, "500")
    memory.update(rule.id, metadata={**(rule.metadata if keeps_metadata else {}), "team": "sales"})
    memory.update(find(memory, "Lunch").id, text="Lunch is at one.")

    for page in (LUNCH, ""):
        report = share(memory, tmp_path, shop=REFUND.format(75), office=page)
        assert list_texts(memory) == ["Lunch is at one.", REFUND.format(75)]
        assert (report.kept, "'Lunch is at one.' was corrected here" in report.notices[0]) == (1, True)

    assert share(memory, tmp_path, office="Lunch is at one.").notices == []
    assert list_texts(memory) == ["Lunch is at one.", REFUND.format(75)]


def test_a_file_removed_from_a_folder_is_retired_whichever_path_imported_it(memory, tmp_path):
    share(memory, tmp_path / "old", shop=REFUND.format(500))
    share(memory, tmp_path / ".drafts", draft="A hidden folder is imported only by its name.")
    share(memory, tmp_path, office=LUNCH)
    memory.update(find(memory, "500").id, pinned=True)

    shutil.rmtree(tmp_path / "old")
    assert share(memory, tmp_path, renamed=REFUND.format(75)).retired == 1
    assert (len(list_texts(memory)), list_texts(memory, pinned=True)) == (3, [REFUND.format(75)])


def test_a_damaged_page_or_a_folder_without_notes_retires_nothing(memory, tmp_path):
    share(memory, tmp_path, shop=CONDITIONS, office=LUNCH)
    report = share(memory, tmp_path, shop=CONDITIONS.encode().replace(b"photo", b"f\xf6to"))
    assert (report.failed, report.new_memories, report.retired) == (1, 0, 0)

    for page in tmp_path.glob("*.md"):
        page.unlink()
    assert share(memory, tmp_path).retired == 0
    assert list_texts(memory) == [CONDITIONS, LUNCH]


def test_notes_from_another_checkout_are_reported_but_not_retired(memory, tmp_path):
    share(memory, tmp_path / "first", shop=REFUND.format(500), office=LUNCH, parking="Park in the yard.")
    report = share(memory, tmp_path / "second", shop=REFUND.format(75), office=LUNCH)
    assert (report.retired, "shop (1)" in report.notices[0], "parking (1)" in report.notices[0]) == (0, True, True)


def test_the_first_import_after_an_upgrade_reports_what_it_replaces(memory, tmp_path):
    share_as_released(memory, tmp_path, office=LUNCH, shop=CONDITIONS, leave="---\ntitle: UK\n---\nYou get 30 days.")
    memory.update(find(memory, "Lunch").id, pinned=True)
    memory.update(find(memory, "order").id, pinned=True)
    memory.update(find(memory, "30 days").id, text="You get 25 days.")

    preview = share(memory, tmp_path, write=False)
    (problem,) = preview.problems
    assert "leave.md was not imported" in problem
    assert "its pin moves" in " ".join(preview.notices)

    assert share(memory, tmp_path) == preview
    assert list_texts(memory) == [CONDITIONS, LUNCH, "You get 25 days."]
    assert list_texts(memory, pinned=True) == [CONDITIONS, LUNCH]

    assert share(memory, tmp_path, leave="---\ntitle: UK\n---\nYou get 25 days.").problems == []
    assert list_texts(memory) == [CONDITIONS, LUNCH, "UK: You get 25 days."]


def test_reimporting_a_list_does_not_restore_an_item_retired_under_an_older_release(memory, tmp_path):
    share_as_released(memory, tmp_path, shop=CONDITIONS)
    memory.retire(find(memory, "photo").id)
    before = list_texts(memory)

    (problem,) = share(memory, tmp_path).problems
    assert "shop.md was not imported" in problem
    assert list_texts(memory) == before

    without_photo = CONDITIONS.removesuffix("\n- a photo was sent")
    share(memory, tmp_path, shop=without_photo)
    assert list_texts(memory) == [without_photo]


def test_the_import_warns_if_a_pinned_list_would_be_left_out_of_the_context(memory, tmp_path):
    steps = [f"- Check the seal of crate {number} and sign for it." for number in range(24)]
    share(memory, tmp_path, shop="\n".join(steps[:2]))
    memory.update(find(memory, "crate").id, pinned=True)
    assert "quarter" not in " ".join(share(memory, tmp_path).notices)

    notice = share(memory, tmp_path, shop="\n".join(steps)).notices[-1]
    budget = int(notice.partition("pass a budget of ")[2].split()[0].replace(",", ""))
    assert memory.context("Thanks!", user="ann").pinned_omitted == 1
    assert memory.context("Thanks!", user="ann", budget=budget).pinned_omitted == 0


def test_text_that_a_program_filters_out_of_a_page_is_not_shared(memory, tmp_path):
    (tmp_path / "office.md").write_text(f"{LUNCH}\n\nThe door code is 73914.")
    import_items(memory, (note for note in read_exports([tmp_path]) if "code" not in note.text), user=SHARED)
    assert list_texts(memory) == [LUNCH]


def test_an_import_warns_if_sharing_is_disabled(memory, tmp_path):
    assert share(memory, tmp_path / "pages", office=LUNCH).notices == []
    with Memory(":memory:", model="hashing") as closed:
        assert share(closed, tmp_path / "pages", write=False).notices == [SHARING_IS_OFF]
        assert import_items(closed, [ExportedMemory("1", LUNCH, user=SHARED)]).notices == [SHARING_IS_OFF]
        assert import_items(closed, [ExportedMemory("1", LUNCH, user="ann")]).notices == []


@pytest.mark.parametrize("name", ["office.md", "export.json"])
def test_the_import_command_warns_once_before_writing_if_sharing_is_disabled(
    memory, tmp_path, monkeypatch, capsys, name
):
    share(memory, tmp_path, office=LUNCH)
    (tmp_path / "export.json").write_text(json.dumps(memory.export(user=SHARED)))
    said_at_write = []
    for method in ("add_many", "import_person"):

        def record(*arguments, write=getattr(Memory, method), **options):  # noqa: B008 -- the unpatched method
            said_at_write.append(capsys.readouterr().err)
            return write(*arguments, **options)

        monkeypatch.setattr(Memory, method, record)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    assert main(["import", str(tmp_path / name), "--user", SHARED, "--data", str(tmp_path / "data")]) == 0
    assert SHARING_IS_OFF in said_at_write[0]
    assert SHARING_IS_OFF not in capsys.readouterr().err


def test_the_notice_of_a_moved_pin_shows_a_change_near_the_end_of_a_long_rule(memory, tmp_path):
    rule = f"{'Be kind to every customer. ' * 12}{REFUND}"
    share(memory, tmp_path, shop=rule.format(500))
    memory.update(find(memory, "500").id, pinned=True)
    old, new = share(memory, tmp_path, shop=rule.format(75)).notices[0].split("its pin moves to")
    assert ("up to 500 euros" in old, "up to 75 euros" in new, "'shop: Be kind" in old) == (True, True, True)


def test_a_path_may_be_a_string(memory, tmp_path):
    share(memory, tmp_path, office=LUNCH)
    report = import_items(memory, read_exports([str(tmp_path)]), user=SHARED)
    assert (report.memories, report.new_memories) == (1, 0)
