"""Imported table rows keep their subject, and an import over an earlier form duplicates nothing."""

import re

import pytest

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client.importer import import_items, read_exports
from mnemolog.client.importer.fields import hash_text

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing", settings={"shared": True}) as opened:
        yield opened


class Site:
    """A folder of documents, imported as shared knowledge for its own agent."""

    def __init__(self, memory, folder):
        self.memory = memory
        self.folder = folder
        self.owner = {"user": SHARED, "agent": folder.name}

    def share(self, name=None, text=None, **options):
        """Import the folder, and check that a dry run predicts the result and that a second import changes nothing."""
        if name:
            (self.folder / name).write_text(text)
        preview = self._import(write=False, **options)
        report = self._import(**options)
        assert report == preview

        entries = list(self.memory.iterate(**self.owner))
        self._import()
        assert list(self.memory.iterate(**self.owner)) == entries
        return report

    def _import(self, **options):
        return import_items(self.memory, read_exports([self.folder]), **self.owner, **options)

    def list_texts(self, **conditions):
        return sorted(entry.text for entry in self.memory.iterate(**self.owner, **conditions))

    def find(self, words):
        (entry,) = [entry for entry in self.memory.iterate(**self.owner) if words in entry.text]
        return entry

    def add_page_of_0_7(self, name, paragraphs):
        path = self.folder / f"{name}.md"
        path.write_text("\n\n".join(paragraphs))
        metadata = {"source": name, "section": name, "origin": hash_path(path), "folders": hash_path(self.folder)}
        for text in (f"{name}: {paragraph}" for paragraph in paragraphs):
            self.memory.add(text, key=f"notes/{hash_text(text)}", metadata=metadata | {"form": 2}, **self.owner)

    def add_table_of_0_7(self, rows):
        path = self.folder / "faq.csv"
        path.write_text("\n".join(["Country,Question,Answer", *map(",".join, rows)]))
        for country, question, answer in rows:
            text = f"{question}: {answer}"
            metadata = {"country": country, "question": question, "imported_table": hash_path(path)}
            self.memory.add(text, key=f"import/{hash_text(text)}", metadata=metadata, **self.owner)


def hash_path(path):
    return hash_text(str(path.resolve()))


@pytest.fixture
def site(memory, tmp_path):
    return Site(memory, tmp_path)


@pytest.mark.parametrize(
    ("table", "texts"),
    [
        ("Name,Content\nDogs?,Yes.\nPool?,Yes.", ["Name: Dogs?: Yes.", "Name: Pool?: Yes."]),
        ("Country,Question,Answer,Margin\nPeru,Dogs?,Yes.,40%", ["Country: Peru / Dogs?: Yes."]),
        ("No.,Created time,State,Year,Text\n1,today,Ohio,2026,Yes.", ["State: Ohio / Year: 2026: Yes."]),
        ("id,Land,Text\nq1,DE,Ja.\nq1,AT,Ja.", ["Land: AT: Ja.", "Land: DE: Ja."]),
        ("Title,Content,Author\nDogs,Yes.,Ann\nCats,No.,Bob\nPool,No.,", ["Cats: No.", "Dogs: Yes.", "Pool: No."]),
    ],
)
def test_an_imported_row_is_prefixed_with_its_short_cells(site, table, texts):
    report = site.share("faq.csv", table)
    assert site.list_texts() == texts
    assert (report.problems, report.notices, report.ignored_files) == ([], [], [])


def test_long_cells_become_metadata_but_still_distinguish_their_rows(site):
    (notice,) = site.share("faq.csv", f"State,Case,Text\nOhio,{'a' * 301},Yes.\nOhio,{'b' * 301},Yes.").notices
    assert "'Case'" in notice
    assert site.list_texts(where={"state": "Ohio"}) == ["State: Ohio: Yes."] * 2


def test_a_changed_answer_replaces_only_the_row_with_the_same_subject(site):
    site.share("faq.csv", "Country,Text\nPeru,Yes.\nChile,Yes.")
    site.memory.update(site.find("Peru").id, pinned=True)
    site.share("faq.csv", "Country,Text\nPeru,No.\nChile,Yes.")
    assert site.list_texts() == ["Country: Chile: Yes.", "Country: Peru: No."]
    assert site.list_texts(pinned=True) == ["Country: Peru: No."]


def test_a_row_in_a_category_is_replaced_only_by_a_reworded_version(site):
    site.share("faq.csv", "Topic,Text\nHR,Lunch is at noon.\nHR,Dogs may come.")
    site.share("faq.csv", "Topic,Text\nHR,Lunch is at one.")
    assert site.list_texts() == ["Topic: HR: Dogs may come.", "Topic: HR: Lunch is at one."]


@pytest.mark.parametrize("column", ["Role", "Author"])
def test_a_table_with_a_role_column_is_imported_as_a_chat(tmp_path, column):
    (tmp_path / "chat.csv").write_text(f"{column},Content\nuser,Dogs?\nassistant,Yes.")
    report = import_items(None, read_exports([tmp_path]), user=SHARED)
    assert (report.messages, report.memories) == (2, 0)


@pytest.mark.parametrize("table", ["Author,Memory,Text\nAnn,I run,x", "Author,State,Content\nAnn,active,I run"])
def test_a_memory_export_with_an_author_column_is_still_imported_as_personal(tmp_path, table):
    (tmp_path / "mine.csv").write_text(table)
    assert [item.text for item in read_exports([tmp_path])] == ["I run"]


def test_a_dry_run_lists_the_shared_columns_and_a_personal_import_rejects_other_authors(tmp_path, capsys):
    (tmp_path / "faq.csv").write_text("Name,Content,Author\nDogs?,Yes.,Bob")
    command = ["import", str(tmp_path / "faq.csv"), "--dry-run", "--data", str(tmp_path / "data"), "--user"]
    assert main([*command, SHARED]) == 0
    assert "faq.csv: Name, Content\n" in capsys.readouterr().out
    assert main([*command, "ann"]) == 1


@pytest.mark.parametrize("name", ["faq.csv", "renamed.csv"])
def test_a_table_of_an_earlier_form_is_refused_until_its_rows_are_erased(site, name):
    site.add_table_of_0_7([("Peru", "Dogs?", "Yes."), ("Peru", "Cats?", "No."), ("Peru", "Bar?", "At six.")])
    site.memory.retire(site.find("Cats").id)
    site.memory.update(site.find("Bar").id, text="At ten.")
    table = (site.folder / "faq.csv").rename(site.folder / name).read_text()

    (problem,) = site.share(name, f"{table}\nChile,Pool?,No.").problems
    assert "'Country'" in problem
    assert site.list_texts() == ["At ten.", "Dogs?: Yes."]

    for identifier in re.search(r"`mnemolog erase memory (.*?)`", problem)[1].split():
        site.memory.delete(identifier)
    report = site.share()
    assert (report.problems, report.kept) == ([], 2)
    assert site.list_texts() == ["At ten.", "Country: Chile / Pool?: No.", "Country: Peru / Dogs?: Yes."]


@pytest.mark.parametrize("name", ["Pay", "Renamed"])
def test_a_page_of_an_earlier_form_is_refused_while_it_would_undo_an_edit(site, name):
    site.add_page_of_0_7("Pay", ["It is monthly.", "Fax us.", "Ask Bob."])
    site.memory.update(site.find("monthly").id, pinned=True)
    site.memory.retire(site.find("Fax").id)
    site.memory.update(site.find("Bob").id, text="Ask Eve.")
    (site.folder / "Pay.md").rename(site.folder / f"{name}.md")

    problems = site.share("New.md", "One.\n\nTwo.").problems
    assert ["Make the same change in the file" in problem for problem in problems] == [True, True]
    assert site.list_texts() == ["Ask Eve.", "New: One.\n\nTwo.", "Pay: It is monthly."]

    assert site.share(f"{name}.md", "It is monthly.\n\nAsk Eve.").problems == []
    section = f"{name}: It is monthly.\n\nAsk Eve."
    assert (site.list_texts(), site.list_texts(pinned=True)) == (["New: One.\n\nTwo.", section], [section])


def test_a_moved_page_of_an_earlier_form_is_replaced_but_a_similar_one_is_kept(site):
    site.add_page_of_0_7("Peru", ["Dogs may come.", "Cats pay 3."])
    site.add_page_of_0_7("Chile", ["Dogs may come."])
    moved = site.folder / "checkout"
    moved.mkdir()
    (site.folder / "Peru.md").rename(moved / "Peru.md")
    site.folder = moved

    assert site.share().retired == 2
    assert site.list_texts() == ["Chile: Dogs may come.", "Peru: Dogs may come.\n\nCats pay 3."]


def write_paragraphs(*words):
    """Return a page whose paragraphs are sized so that exactly two fit into one unit."""
    return "\n\n".join(f"{word} " * 70 + f"{word}." for word in words)


def test_a_pin_follows_its_paragraph_when_a_section_is_split_differently(site):
    site.share("Pets.md", write_paragraphs("dogs", "cats"))
    site.memory.update(site.find("dogs").id, pinned=True)
    site.share("Pets.md", write_paragraphs("fish", "dogs", "cats", "mice", "rats"))
    assert [site.find(word).pinned for word in ("dogs", "cats", "rats")] == [True, True, False]


def test_a_retired_part_stays_retired_when_a_neighbour_changes(site):
    site.share("Pets.md", write_paragraphs("dogs", "cats"))
    site.memory.retire(site.find("dogs").id)
    site.share("Pets.md", write_paragraphs("dogs", "cats", "mice"))
    assert "dogs" not in " ".join(site.list_texts())

    (notice,) = site.share("Pets.md", write_paragraphs("dogs", "fish", "mice")).notices
    assert "stays retired" in notice
    assert "dogs" not in " ".join(site.list_texts())
    assert site.find("fish").text.startswith("Pets: (incomplete: part of a section)\nfish")


def test_a_paragraph_stays_shared_when_it_is_merged_with_a_retired_one(site):
    site.share("Pets.md", write_paragraphs("dogs", "cats", "mice"))
    site.memory.retire(site.find("dogs").id)
    site.share("Pets.md", write_paragraphs("cats", "mice"))
    assert site.list_texts() == [f"Pets: (incomplete: part of a section)\n{write_paragraphs('mice')}"]


def test_restoring_a_retired_section_shares_its_present_text(site):
    site.share("Pets.md", "Dogs pay 5.\n\nCats pay 3.")
    retired = site.find("Dogs")
    site.memory.retire(retired.id)
    (notice,) = site.share("Pets.md", "Dogs pay 5.").notices
    assert site.list_texts() == []
    assert f"restore memory {retired.id}" in notice

    site.share("Pets.md", "Dogs pay 5.\n\nCats pay 4.")
    site.memory.restore(retired.id)
    site.share()
    assert site.list_texts() == ["Pets: Dogs pay 5.\n\nCats pay 4."]


def test_editing_a_neighbour_does_not_restore_the_old_text_of_a_corrected_paragraph(site):
    site.share("Pets.md", "Dogs pay 5.\n\nCats pay 3.")
    corrected = site.memory.update(site.find("Dogs").id, text="Pets: Dogs pay 6.\n\nCats pay 3.")
    site.share("Pets.md", "Dogs pay 5.\n\nCats pay 4.")
    assert set(site.list_texts()) == {corrected.text, "Pets: (incomplete: part of a section)\nCats pay 4."}

    site.memory.retire(corrected.id)
    site.share("Pets.md", "Dogs pay 6.\n\nCats pay 4.")
    assert site.list_texts() == ["Pets: Dogs pay 6.\n\nCats pay 4."]


def test_a_retired_procedure_with_a_changed_step_is_shared_again_with_a_notice(site):
    site.share("Card.md", "Step 1: Freeze it.\n\nStep 2: Phone us.")
    site.memory.retire(site.find("Freeze").id)
    (notice,) = site.share("Card.md", "Step 1: Freeze it.\n\nStep 2: Write to us.").notices
    assert "is shared again" in notice
    assert site.list_texts() == ["Card: Step 1: Freeze it.\nStep 2: Write to us."]
