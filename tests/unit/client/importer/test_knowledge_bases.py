"""A knowledge base is imported as its readers see it, and anything left out is reported."""

import gzip
import json
import shutil
from dataclasses import replace

import pytest

from mnemolog import SHARED, Memory
from mnemolog.cli.main import main
from mnemolog.client.importer import import_items, read_exports
from mnemolog.client.importer.fields import hash_text
from mnemolog.client.importer.readers.handbook import parse_page

pytestmark = pytest.mark.unit
RULE = "You get 30 days."


def read(page, **options):
    return [unit.text for unit in parse_page(page.split("\n"), **options).units]


@pytest.fixture
def memory():
    with Memory(":memory:", model="hashing", settings={"shared": True}) as opened:
        yield opened


def bring(memory, folder, files, user=SHARED, **options):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return import_items(memory, read_exports([folder]), user=user, **options)


def list_texts(memory, user=SHARED, **conditions):
    return sorted(entry.text for entry in memory.iterate(user=user, **conditions))


@pytest.mark.parametrize("is_mdx", [False, True])
@pytest.mark.parametrize(
    "container",
    [
        '<Tabs>\n<TabItem value="de" label="Germany">\n\nRULE\n\n</TabItem>\n</Tabs>',
        '<Tabs>\n  <Tab\n    title="Germany"\n    icon={<Flag />}\n  >\n    RULE\n  </Tab>\n</Tabs>',
        "<Tabs values={[\n{label: 'Germany', value: 'de'}]}><TabItem value='de'>RULE</TabItem></Tabs>",
        "<Tabs items={['Germany', 'Canada']}>\n<Tabs.Tab>RULE</Tabs.Tab>\n</Tabs>",
        '```mdx-code-block\n<TabItem label="Germany">\n```\nRULE\n```mdx-code-block\n</TabItem>\n```',
        ":::note Germany\nRULE\n:::",
        ":::warning[Germany]{#de}\n\nRULE\n\n:::",
        "::::{tab-set}\n:::{tab-item} Germany\nRULE\n:::\n::::",
        "/// tab | Germany\nRULE\n///",
        '!!! note "Germany"\n\n\n    RULE',
        '=== "Germany"\n\n    RULE',
        "Germany\n:   RULE",
        "> [!note]- Germany\n> RULE",
        "<details>\n<summary><b>Germany</b></summary>\n\nRULE\n\n</details>",
        "<details><summary>Germany</summary><p>RULE</p></details>",
        '{{< tabs "leave" >}}\n{{% tab name="Germany" %}}\nRULE\n{{% /tab %}}\n{{< /tabs >}}',
        '{% tabs %}\n{% tab title="Germany" %}\nRULE\n{% endtab %}\n{% endtabs %}',
    ],
)
def test_a_container_label_prefixes_only_the_text_inside_the_container(container, is_mdx):
    page = f"# Leave\n\n{container.replace('RULE', RULE)}\n\nAsk first."
    assert read(page, is_mdx=is_mdx) == [f"Leave / Germany: {RULE}", "Leave: Ask first."]


@pytest.mark.parametrize(
    ("page", "units"),
    [
        ('Send:\n\n=== "UK"\n    - a\n\n=== "US"\n    - b', ["UK: Send:\n- a", "US: Send:\n- b"]),
        ("::video[Tour]\n\n::: zone UK\nIn.\n::: zone-end\nOut.", ["::video[Tour]", "UK: In.", "Out."]),
        ("- a\n  ```\n  b\n\nTen. <!-- 35 -->", ["- a\n```\nb\n```", "Ten."]),
        ("1. a\n\n:::danger\nHot.\n:::\n\n2. b", ["1. a\nDanger: Hot.\n2. b"]),
        ("- a\n  :::tip UK\n  b\n  :::\n- c\n\nEnd.", ["- a\nUK:\nb\n- c", "End."]),
        ("## A\n:::tip UK\n## B\nIn.\n:::\nOut.", ["B / UK: In.", "A: Out."]),
        (":::tip Never lend a key\n:::\n\n> [!tip] Lock up", ["Never lend a key", "Lock up"]),
        ("{% if uk %}\n28.\n{% else %}\n20.\n{% endif %}", ["if uk: 28.", "not if uk: 20."]),
        ("![a](a.png)\n\n[TOC]\n\n{: .wide}\n\n<Cards />\n\n{{< toc >}}\n\n:::\n\n![[a.png]]", []),
    ],
)
def test_a_container_is_imported_as_one_unit_and_bare_markup_is_skipped(page, units):
    assert read(page, by_paragraph=True) == units


def test_mdx_is_read_without_its_code():
    code = "import {\n  A,\n} from './a'\nexport const B = () => {\n\n  return <b>it's</b>\n}\n\n{rows.map(show)}"
    assert read(f'{code}\n\n## Pay {{#pay}}\n\n<B>Taxis</B> are{{" "}}paid.', is_mdx=True) == ["Pay: Taxis are paid."]


@pytest.mark.parametrize(
    "comment", ["<!-- X -->", "{/* X */}", "%%X%%", "{%- comment -%}X{% endcomment %}", "{% # X %}", "{{/* X */}}"]
)
def test_comments_are_stripped_except_inside_code(comment):
    for page in ("Ten. @", "## A @\nTen.", "- a @\n    - b @", "| A |\n|---|\n@\n| b @ |", "> a ` @\n\nb `"):
        for hidden in ("35", "\n\n# 35\n\n```\n35\n"):
            assert read(page.replace("@", comment.replace("X", hidden))) == read(
                page.replace("@\n|", "|").replace("@", "")
            )
    for code in (f"Write `{comment}`.", f"```\n{comment}\n```", f"    {comment} a"):
        assert read(code) == [code.strip()]


@pytest.mark.parametrize(
    "text",
    [
        "Write 50%% or 60%% there.",
        "Use %%time or %%bash.",
        "Dear <Name>, return a List<String> of {id}.",
        "import duties from 'Norway' are paid.",
        "export licences are needed.",
        "A comment begins with <!-- in HTML.",
        "<https://example.com>",
    ],
)
def test_prose_that_looks_like_markup_is_preserved(text):
    assert read(text) == [text]


def test_a_page_without_a_title_uses_its_file_name(memory, tmp_path):
    pages = {
        "Germany.md": "## Leave\n30.",
        "Canada/index.mdx": "15.",
        f"Spain {'0a' * 16}.md": "# Leave\n22.\n# Pay\nMonthly.",
        "fr.md": "# France\n25.",
    }
    bring(memory, tmp_path, pages)
    assert list_texts(memory) == [
        "Canada: 15.",
        "France: 25.",
        "Germany / Leave: 30.",
        "Spain / Leave: 22.",
        "Spain / Pay: Monthly.",
    ]


def test_the_report_lists_unsupported_documents_drafts_and_an_unclosed_comment(memory, tmp_path):
    files = dict.fromkeys(["a.pdf", "more/b.PDF", "c.docx", "d.png"], "")
    bring(None, tmp_path / "pages", files | {"new.md": "---\ndraft: true\n---\nSoon.\n\n<!-- 35"})
    for path in (tmp_path / "pages", shutil.make_archive(tmp_path / "pages", "zip", tmp_path / "pages")):
        report = import_items(memory, read_exports([path]), user=SHARED)
        assert (report.unread_documents, report.failed) == ({".pdf": 2, ".docx": 1}, 0)
        assert report.drafts[0].endswith("new.md")
        assert "never closed" in report.notices[0]


@pytest.mark.parametrize(("name", "text"), [("a.pdf", "%PDF-1.7"), ("a.html", '<script>\n{"a": 1}'), ("a.doc", "\0")])
def test_an_unsupported_document_gets_advice_on_converting_it(tmp_path, capsys, name, text):
    (tmp_path / name).write_text(text)
    assert main(["import", str(tmp_path / name), "--user", "ann", "--data", str(tmp_path / "data")]) == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert "markitdown" in line


def test_comments_in_a_filtered_page_are_not_shared(memory, tmp_path):
    (tmp_path / "a.md").write_text("Ten. <!-- Or 35. -->\n\n%%\n\n- Or 40.\n\n%%\n\nThe code is 7.")
    import_items(memory, (note for note in read_exports([tmp_path]) if "code" not in note.text), user=SHARED)
    assert list_texts(memory) == ["Ten."]


@pytest.mark.parametrize("separator", ",;\t|")
@pytest.mark.parametrize("header", ["Question,Answer,Note", "title,content,note", "question,text,note"])
def test_shared_rows_include_the_question_but_personal_rows_keep_only_the_text(memory, tmp_path, header, separator):
    table = f"{header}\nDogs?,Yes.,old\nPool?,Yes.,new\nPool?,Yes.,twice\n".replace(",", separator)
    bring(memory, tmp_path, {"faq.csv": table})
    assert list_texts(memory) == ["Dogs?: Yes.", "Pool?: Yes."]
    assert bring(memory, tmp_path, {}).new_memories == 0

    bring(memory, tmp_path, {}, user="ann")
    assert list_texts(memory, "ann") == ["new", "old", "twice"]


def test_rows_that_were_stored_without_their_questions_are_not_duplicated(memory, tmp_path):
    (tmp_path / "faq.csv").write_text("id,question,text\n,Dogs?,Yes.\n,Pool?,Yes.\n,Cats?,No.\nq4,Bar?,At six.")
    import_items(memory, [replace(row, forms=None) for row in read_exports([tmp_path])], user=SHARED)
    memory.retire(next(entry.id for entry in memory.list(user=SHARED) if entry.text == "No."))

    (problem,) = bring(memory, tmp_path, {}).problems
    assert list_texts(memory) == ["At six.", "Yes."]

    for entry in memory.list(user=SHARED):
        assert entry.id in problem
        memory.delete(entry.id)
    assert bring(memory, tmp_path, {}).problems == []
    assert list_texts(memory) == ["Bar?: At six.", "Dogs?: Yes.", "Pool?: Yes."]


def share_as_released(memory, path, paragraphs):
    """Store each paragraph under its heading and with its markup, as release 0.6.0 did."""
    path.write_text("\n\n".join(["## Leave", *paragraphs]))
    metadata = {"source": path.stem, "origin": hash_text(str(path.resolve())), "folders": "", "section": "Leave"}
    texts = [f"Leave: {paragraph}" for paragraph in paragraphs]
    return [memory.add(text, user=SHARED, key=f"notes/{hash_text(text)}", metadata=metadata) for text in texts]


def test_pins_corrections_and_retirements_survive_a_page_format_upgrade(memory, tmp_path):
    paragraphs = [
        f"{RULE} <!-- If they press us hard, then we may well give 35. -->",
        ":::tip\nAsk Bob.\n:::",
        "Fax us.",
    ]
    pinned, corrected, retired = share_as_released(memory, tmp_path / "Germany.md", paragraphs)
    memory.update(pinned.id, pinned=True)
    memory.update(corrected.id, text="Ask Eve.")
    memory.retire(retired.id)

    assert len(bring(memory, tmp_path, {}).problems) == 2
    assert list_texts(memory) == ["Ask Eve.", pinned.text]

    assert bring(memory, tmp_path, {"Germany.md": f"## Leave\n\n{paragraphs[0]}"}).problems == []
    assert list_texts(memory) == ["Ask Eve.", f"Germany / Leave: {RULE}"]
    assert list_texts(memory, pinned=True) == [f"Germany / Leave: {RULE}"]


@pytest.mark.parametrize("renamed", ["never", "before", "after"])
def test_messages_erased_from_the_end_of_a_chat_are_not_reimported(memory, tmp_path, renamed):
    lines = ["Hello.", "Hi.", "It is plum-88.", "Never share plum-88.", "And the printer?"]
    rows = [{"conversation_id": "a", "role": "user", "content": line} for line in lines]
    bring(memory, tmp_path, {"chat.json": json.dumps(rows[:4])}, user="ann")
    chat = memory.conversation(memory.conversations(user="ann")[0].name, user="ann")
    export = memory.export(user="ann")

    if renamed == "before":
        chat.rename("Router")
    memory.plan_erasure(user="ann", containing="plum-88").apply()
    if renamed == "after":
        chat.rename("Router")

    assert memory.import_person(export).messages == 0
    for count in (4, 5, 5):
        bring(memory, tmp_path, {"chat.json": json.dumps(rows[:count])}, user="ann")
        assert [message.text for message in chat.messages()] == lines[:2] + lines[4:count]


def test_replacing_an_earlier_form_makes_no_answer_outdated(memory, tmp_path):
    def answer(text):
        given = [{"id": entry.id, "version": entry.version} for entry in memory.list(user=SHARED)]
        memory.conversation(text, user="ann").add("assistant", text, given=given)

    share_as_released(memory, tmp_path / "Germany.md", [f"{RULE} <!-- Or 35 days. -->", "![30 days](calendar.png)"])
    answer("It is 30 days.")
    assert bring(memory, tmp_path, {}).retired == 2

    answer("In Germany, you get 30 days.")
    (tmp_path / "Germany.md").rename(tmp_path / "Deutschland.md")
    assert bring(memory, tmp_path, {}).retired == 1

    items = memory.context("How many days?", user="ann", include=["messages"], threshold=0).items
    assert (len(items), [item.text for item in items if item.outdated]) == (2, [])


def test_a_context_shows_the_file_name_of_a_personal_note(memory, tmp_path):
    notes = {"Mia.md": "Allergic to peanuts", "MEMORY.md": "Likes peanuts", "Tom.mdx": "<Box>Sells peanuts</Box>"}
    bring(memory, tmp_path, notes, user="ann")
    assert list_texts(memory, "ann") == ["Allergic to peanuts", "Likes peanuts", "Sells peanuts"]

    text = memory.context("peanuts", user="ann", threshold=0).text
    assert '] memory in note "Mia": Allergic to peanuts' in text
    assert "] memory: Likes peanuts" in text


@pytest.mark.parametrize(
    "hidden",
    [
        "<div hidden>\n\n<div>35</div>\n\n40\n\n</div>",
        '<span class="a" style="color: red; display:none">35</span>',
        "<p style={{display: 'none'}}>35</p>",
        "<div>\n  <style>p { top: 35px }</style>\n</div>",
        f"[Pay](Home/Pay%20(UK)%20{'0a' * 16}.md)",
    ],
)
def test_a_hidden_element_or_a_link_to_a_subpage_creates_no_unit(hidden):
    assert read(f"Ten.\n\n{hidden}\n\nAsk.") == ["Ten.\n\nAsk."]


@pytest.mark.parametrize(
    "tag", ['<p title="a hidden fee">', '<p aria-hidden="true">', '<p style="overflow: hidden">', "<p><img hidden>"]
)
def test_an_element_that_only_appears_to_be_hidden_is_imported(tag):
    assert read(f"{tag}Ten.</p>") == ["Ten."]


def test_pages_with_the_same_title_are_prefixed_with_their_folders(memory, tmp_path):
    bring(memory, tmp_path, {"hr/Germany/leave.md": "# Leave\n30.\n## Forms\nFax us."})
    for entry in memory.list(user=SHARED):
        memory.retire(entry.id) if "Fax" in entry.text else memory.update(entry.id, pinned=True)

    bring(memory, tmp_path, {"hr/Canada/leave.md": "15.", "a/Pay.md": "Monthly.", "b/Pay.md": "Monthly."})
    assert list_texts(memory) == ["Canada / leave: 15.", "Germany / Leave: 30.", "Pay: Monthly."]
    assert list_texts(memory, pinned=True) == ["Germany / Leave: 30."]

    for path in (tmp_path / "hr/Canada/leave.md", tmp_path):
        again = import_items(memory, read_exports([path]), user=SHARED)
        assert (again.new_memories, again.retired) == (0, 0)


def test_a_new_answer_replaces_its_row_and_inherits_its_pin(memory, tmp_path):
    bring(memory, tmp_path, {"faq.csv": "question,answer\nDogs?,Yes."})
    memory.update(memory.list(user=SHARED)[0].id, pinned=True)

    for answer in ("No.", "Yes."):
        preview = bring(memory, tmp_path, {"faq.csv": f"question,answer\nDogs?,{answer}"}, write=False)
        assert bring(memory, tmp_path, {}) == preview
        assert list_texts(memory) == list_texts(memory, pinned=True) == [f"Dogs?: {answer}"]
    again = bring(memory, tmp_path, {})
    assert (again.new_memories, again.retired, again.notices) == (0, 0, [])


@pytest.mark.parametrize(
    ("folder", "rows", "notice"),
    [
        ("a", "Pool?,No.", "lack them"),
        ("b", "Dogs?,No.", "lack them"),
        ("a", "Dogs?,No.\nDogs?,Yes.,damaged", "lack them"),
        ("a", "Dogs?,No.\nDogs?,Yes.", "several answers"),
    ],
)
def test_a_row_that_may_be_obsolete_is_kept_and_reported(memory, tmp_path, folder, rows, notice):
    bring(memory, tmp_path / "a", {"faq.csv": "question,answer\nDogs?,Yes."})
    (said,) = bring(memory, tmp_path / folder, {"faq.csv": f"question,answer\n{rows}"}).notices
    assert notice in said
    assert "Dogs?" in said
    assert "Dogs?: Yes." in list_texts(memory)


@pytest.mark.parametrize(
    "damaged",
    [
        "Pool?,Open.,,Dogs?",
        'Pool?,"Open" now.,',
        '"Pool?,Open.,',
        'Pool?,"Open.,',
        "Pool?,Open.,some day",
        pytest.param(f"Pool?,{'x' * 2**20},", id="too large"),
    ],
)
@pytest.mark.parametrize("last_row", ["Bar?,No.,", '"Bar?","No.",'])
def test_a_row_that_fails_to_import_keeps_its_previous_answer(memory, tmp_path, damaged, last_row):
    header = "question,answer,expires"
    old_rows = ["Dogs?,Yes.,", "Pool?,Heated.,", "Pool?,Closed.,", "Cats?,Yes.,", "Bar?,Yes.,"]
    bring(memory, tmp_path, {"faq.csv": "\n".join([header, *old_rows])})

    new_rows = ["Dogs?,No.,", "Pool?,Heated.,", damaged, "Cats?,No.,", last_row]
    preview = bring(memory, tmp_path, {"faq.csv": "\n".join([header, *new_rows])}, write=False)
    assert bring(memory, tmp_path, {}) == preview
    assert (preview.failed, preview.retired) == (1, 3)
    assert list_texts(memory) == ["Bar?: No.", "Cats?: No.", "Dogs?: No.", "Pool?: Closed.", "Pool?: Heated."]


def test_an_error_in_another_file_does_not_preserve_an_old_answer(memory, tmp_path):
    others = {"prices.csv": "item,price\ntea,3", "spa.csv": "question,answer\nDogs?,No,never", "cut.json": "[{"}
    for answer in ("Yes.", "No."):
        assert bring(memory, tmp_path, {"faq.csv": f"question,answer\nDogs?,{answer}", **others}).failed >= len(others)
    assert list_texts(memory) == ["Dogs?: No."]


def test_a_truncated_table_retires_nothing(memory, tmp_path):
    table = tmp_path / "faq.csv.gz"
    table.write_bytes(gzip.compress(b"question,answer\nDogs?,Yes."))
    bring(memory, tmp_path, {})

    blank_rows = (b" " * 4_096 + b"\n") * 1_024
    table.write_bytes(gzip.compress(b"question,answer\nDogs?,On a leash.\n" + blank_rows + b"Dogs?,Yes.")[:-30])
    assert bring(memory, tmp_path, {}).failed == 1
    assert list_texts(memory) == ["Dogs?: On a leash.", "Dogs?: Yes."]


@pytest.mark.parametrize(
    "table",
    [
        'question,answer\nDogs?,"Yes.\nSay "sit", and wait."',
        'question,answer\nDogs?,"Yes.\nOn a leash',
        'user,title,text\nann,Note,"I quote:\nbob,Note,Owes Ann money.',
    ],
)
def test_the_remainder_of_a_damaged_cell_is_not_parsed_as_a_row(memory, tmp_path, table):
    report = bring(memory, tmp_path, {"faq.csv": table})
    assert report.memories == 0
    assert "all up to line 3 is left out" in report.problems[0]


def test_the_report_lists_a_message_that_was_skipped_as_erased(memory, tmp_path):
    rows = [{"conversation_id": "a", "role": "user", "content": line} for line in ("Hello.", "And the printer?")]
    bring(memory, tmp_path, {"chat.json": json.dumps(rows[:1])}, user="ann")
    name = memory.conversations(user="ann")[0].name
    memory.conversation(name, user="ann").add("user", "It is plum-88.")
    memory.plan_erasure(user="ann", containing="plum-88").apply()

    report = bring(memory, tmp_path, {"chat.json": json.dumps(rows)}, user="ann")
    assert f"message 2 of {name!r}" in report.notices[0]
