"""A section or procedure is imported as one unit, or split into parts that are marked as incomplete."""

import pytest

from mnemolog.client.importer.readers.handbook import parse_page
from mnemolog.client.importer.readers.markdown import read_mdx

pytestmark = pytest.mark.unit
TITLES = ("Freeze", "Phone", "Order")
NUMBERED_BY_THE_SITE = {
    "Mintlify": ("<Steps>\n@</Steps>", '  <Step title="TITLE">\n    TEXT\n  </Step>\n'),
    "GitBook": ("{% stepper %}\n@{% endstepper %}", "{% step %}\n## TITLE\n\nTEXT\n{% endstep %}\n\n"),
    "Nextra": ("<Steps>\n@</Steps>", "### TITLE\n\nTEXT\n\n"),
    "Hextra": ("{{% steps %}}\n@{{% /steps %}}", "## TITLE\n\nTEXT\n\n"),
    "directives": ("::::{stepper}\n@::::", ":::{step} TITLE\nTEXT\n:::\n"),
    "one line each": ("<Steps>\n@</Steps>", "<Step>TITLE: TEXT</Step>\n"),
    "also by the author": ("<Steps>\n@</Steps>", '<Step title="NUMBER. TITLE">\nTEXT\n</Step>\n'),
}
NUMBERED_BY_THE_AUTHOR = {
    "escaped": ("@", "NUMBER\\) TITLE\n\n![](a.png)\n\nTEXT\n\n"),
    "paragraphs": ("@", "**Schritt NUMBER:** TITLE. TEXT\n\n"),
    "headings": ("@", "### Step NUMBER: TITLE\n\nTEXT\n\n"),
    "accordions": ("@", '<Accordion title="NUMBER. TITLE">\nTEXT\n</Accordion>\n'),
    "a list across headings": ("@", "### TITLE\n\nNUMBER. TEXT\n\n"),
}
UNKNOWN = {
    "components": ("<Journey>\n@</Journey>", '<Leg title="TITLE">\nTEXT\n</Leg>\n'),
    "tags with headings": ("@", "{% leg %}\n## TITLE\nTEXT\n{% endleg %}\n"),
    "prose": ("@", "And then, TITLE. TEXT\n\n"),
}
STYLES = NUMBERED_BY_THE_SITE | NUMBERED_BY_THE_AUTHOR | UNKNOWN


def read(page):
    return [unit.text for unit in parse_page(page.split("\n")).units]


def write_procedure(style, text):
    group, step = STYLES[style]
    steps = [step.replace("NUMBER", str(number)).replace("TITLE", title) for number, title in enumerate(TITLES, 1)]
    return "## Lost card\n\n" + group.replace("@", "".join(steps).replace("TEXT", text))


@pytest.mark.parametrize("style", NUMBERED_BY_THE_SITE)
def test_steps_in_components_are_numbered_as_on_their_site(style):
    assert read(write_procedure(style, "Now.")) == ["Lost card: 1. Freeze: Now.\n2. Phone: Now.\n3. Order: Now."]


@pytest.mark.parametrize("style", STYLES)
def test_a_procedure_is_one_unit_with_its_steps_in_order(style):
    # A recognized procedure may exceed the usual limit of 800 characters.
    (unit,) = read(write_procedure(style, "Do it now. " * (10 if style in UNKNOWN else 30)))
    assert unit.startswith("Lost card: ")
    assert sorted(TITLES, key=unit.index) == list(TITLES)
    assert "incomplete" not in unit


@pytest.mark.parametrize("style", STYLES)
def test_each_part_of_a_long_procedure_is_marked_as_incomplete(style):
    units = read(write_procedure(style, "Do it now. " * 60))
    assert len(units) > 1
    for number, unit in enumerate(units, 1):
        assert unit.startswith("Lost card")
        assert f"(incomplete: part {number} of {len(units)})" in unit
    assert " ".join(units).count("Do it now.") == 3 * 60


@pytest.mark.parametrize(
    ("page", "units"),
    [
        ("## A\nPaid.\n\nExcept taxis.\n## B\nAsk.", ["A: Paid.\n\nExcept taxis.", "B: Ask."]),
        ("Paid.\n\n:::warning\nNot taxis.\n:::", ["Paid.\n\nWarning: Not taxis."]),
        ("| A |\n|---|\n| b |\n| c |", ["(one row of a table) A: b", "(one row of a table) A: c"]),
        ('Send:\n\n=== "UK"\n    - a\n\n=== "US"\n    - b', ["UK: Send:\n- a", "US: Send:\n- b"]),
        ("## 1. Dogs?\nYes.\n## 2. Cats?\nNo.", ["1. Dogs?: Yes.", "2. Cats?: No."]),
        ("## Option 1\nCall.\n## Option 2\nWrite.", ["Option 1: Call.", "Option 2: Write."]),
        ("## Step 1\nCall.\n## Step 3\nWrite.", ["Step 1: Call.\nStep 3: Write."]),
        ('Run:\n{% box title="a.sh" %}\nmake\n{% endbox %}\nThen wait.', ["Run:\n\n[a.sh: make]\n\nThen wait."]),
        ("# Rules\n## Never share a key\n## Notes", ["Rules: Never share a key"]),
        ('<Card title="Pay" description="Monthly.">\nBy bank.\n</Card>', ["Pay: Monthly. \nBy bank."]),
        ("1. a\n\n:::danger\nHot.\n:::\n\n2. b", ["1. a\nDanger: Hot.\n2. b"]),
        ('1. a\n2. Run:\n\n=== "Mac"\n    b\n\n=== "PC"\n    c', ["1. a\n2. Run:\n[Mac: b]\n[PC: c]"]),
        ("<Step>\n| A |\n|---|\n| b |\n</Step>\n<Step>\n### Done\n</Step>", ["1. A: b\n2. Done"]),
    ],
)
def test_adjacent_paragraphs_are_joined_but_alternatives_are_not(page, units):
    assert read(page) == units


@pytest.mark.parametrize("style", STYLES)
def test_a_step_with_only_a_screenshot_keeps_its_title(style):
    (unit,) = read(write_procedure(style, "![](a.png)"))
    assert sorted(TITLES, key=unit.index) == list(TITLES)


def test_a_table_is_kept_within_a_step_but_split_into_rows_in_a_long_chapter():
    page = f"## @1: Read\n{'Carefully. ' * 140}\n## @2: Grant\n| Right |\n|---|\n| read |\n| write |"
    assert read(page.replace("@", "Step "))[1:] == [
        "Step 2: Grant: (incomplete: part 2 of 2)\nRight: read\nRight: write"
    ]
    assert read(page.replace("@", ""))[-1] == "2: Grant: (one row of a table) Right: write"


@pytest.mark.parametrize(
    ("page", "unit"),
    [
        ("<pre><code>// a\n<b>f({ /* b */ } &#x3C; 1)</b>\n</code></pre>", "```\n// a\nf({ /* b */ } < 1)\n```"),
        ("Ten.\n\n<pre hidden>35</pre>", "Ten."),
        ('## Pay <a href="#pay" id="pay"></a>\nWrite `<a id="x"></a>`.&#x20;', 'Pay: Write `<a id="x"></a>`.'),
        ('Open <picture><source srcset="a.svg"><img src="b.svg" alt="Menu"></picture>.', "Open ![Menu]."),
        ("<table><tr><th>A</th><th data-hidden>B</th></tr><tr><td>1</td><td>2</td></tr></table>", "A | | ; 1 | | ;"),
    ],
)
def test_editor_html_is_reduced_to_its_visible_text(page, unit):
    assert read(page) == [unit]


def test_the_entries_of_a_long_faq_are_complete():
    entries = [f"**{animal}?**\n\n{'Yes, gladly. ' * 40}Ask." for animal in ("Dogs", "Cats")]
    assert read("\n\n".join(entries)) == entries


@pytest.mark.parametrize(
    ("opening", "closing"),
    [
        ('{{< code lang="bash" >}}', "{{< /code >}}"),
        ("{{< anything language=sh >}}", "{{</ anything >}}"),
        ("{% codeblock %}", "{% endcodeblock %}"),
    ],
)
def test_code_in_a_shortcode_is_treated_as_a_code_block(opening, closing):
    code = "# Only on staging\nmake <!-- backup -->\n\n## again"
    page = f"# Backups\n## Run\n{opening}\n{code}\n{closing}\n## Retention\n30 days."
    assert read(page) == [f"Backups / Run: ```\n{code}\n```", "Backups / Retention: 30 days."]


@pytest.mark.parametrize(
    ("page", "units"),
    [
        ("## A\n<Box>\n## B\nIn.\n</Box>\nOut.", ["B: In.", "A: Out."]),
        ("## A\n<div>\n\n### B\nIn.\n</div>\n\nOut.", ["A / B: In.", "A: Out."]),
        ("# A\n{{< x >}}\n# why\nmake\n{{< /x >}}\n## B\nOut.", ["A: # why\n\nmake", "A / B: Out."]),
        ('<div align="center">\n\n# A\nIn.\n</div>\n\n## B\nOut.', ["A: In.", "A / B: Out."]),
        ("<div>\n\n## A\n\n</div>\n\nOut.", ["A: Out."]),
        ('{{< x lang="de" >}}\n## A\nJa. <!-- Nein. -->\n{{< /x >}}', ["A: Ja."]),
    ],
)
def test_a_heading_is_scoped_to_its_container_unless_the_container_is_only_styling(page, units):
    assert read(page) == units


def test_a_personal_page_is_imported_as_one_memory_per_paragraph():
    lines = write_procedure("Mintlify", "Now.").split("\n")
    assert [item.text for item in read_mdx(lines, "card")] == [f"Lost card / {title}: Now." for title in TITLES]
