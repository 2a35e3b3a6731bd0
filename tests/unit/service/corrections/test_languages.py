"""Plans work in every script. Where they cannot judge a match, they offer it and say why."""

import json

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main

pytestmark = pytest.mark.unit

THAI = "ฉันเป็นโรคเบาหวานและต้องไปพบแพทย์ที่โรงพยาบาลทุกวันจันทร์ตอนเช้าก่อนไปทำงาน"
SWAHILI = "Nina ugonjwa wa kisukari tangu mwaka jana."


def plan_both(person, statement, question, reply):
    """Return for an erasure and an undo whether the answer is taken or possible, and whether the plan warns."""
    entry = person.add(statement, conversation="impostor")
    talk = person.conversation("chat")
    talk.add("user", question)
    answer = talk.add("assistant", reply, given=[entry])
    erasure, undo = person.plan_erasure(about=entry.id), person.undo(conversation="impostor")
    lists = (erasure.items, erasure.possible), (undo.changes, [listed for listed in undo.answers if listed.possible])
    return [
        (*(answer.id in [item.id for item in items] for items in pair), "no word list" in " ".join(plan.warnings))
        for plan, pair in zip((erasure, undo), lists, strict=True)
    ]


@pytest.mark.parametrize(
    ("statement", "question", "reply"),
    [
        ("मेरी डॉक्टर का नाम प्रियंका है।", "मेरी डॉक्टर का नाम क्या है?", "प्रियंका।"),
        ("मेरे कुत्ते का नाम शेरू है।", "मेरी सुबह की योजना बनाओ।", "पहले शेरू को टहलाइए, फिर नाश्ता कीजिए।"),
        ("আমার ডাক্তারের নাম প্রিয়াঙ্কা।", "আমার ডাক্তারের নাম কী?", "প্রিয়াঙ্কা।"),
        (THAI, "ฉันบอกอะไรไว้", f"คุณบอกว่า {THAI} ครับ"),
        (SWAHILI, "Nilikuambia nini?", f"Ulisema hivi: {SWAHILI.lower()}"),
        ("เลขบัญชีของฉันคือ 66661234", "โอนเงินไปที่ไหน", "โอนไปที่ 66661234 ครับ"),
        ("Takes metformin and lisinopril.", "Go.", "metformin, lisinopril, atorvastatin, amlodipine, omeprazole"),
    ],
)
def test_a_rare_name_a_number_and_a_literal_repetition_are_taken(ann, statement, question, reply):
    assert plan_both(ann, statement, question, reply) == [(True, False, False)] * 2


@pytest.mark.parametrize(
    ("statement", "question", "reply"),
    [
        (THAI, "กินอะไรดี", "เพราะคุณเป็นโรคเบาหวาน ควรงดของหวาน"),
        (SWAHILI, "Nile chakula gani leo?", "Kwa sababu una kisukari, epuka vyakula vyenye sukari nyingi."),
        (SWAHILI, "Bei ya mafuta ikoje?", "Bei imepanda sana tangu mwaka jana, hasa mijini."),
        ("నాకు మధుమేహం ఉంది, మందులు వాడుతున్నాను.", "ఏమి తినాలి?", "మీకు మధుమేహం ఉంది కాబట్టి తీపి తగ్గించండి."),
    ],
)
def test_without_a_word_list_shared_words_make_only_a_possible_echo(ann, statement, question, reply):
    assert plan_both(ann, statement, question, reply) == [(False, True, True)] * 2


def test_a_thai_answer_about_another_subject_is_not_listed(ann):
    reply = "แมวเป็นสัตว์ที่รักความสะอาด ควรให้อาหารวันละสองครั้ง"
    assert plan_both(ann, THAI, "เลี้ยงแมวอย่างไร", reply) == [(False, False, False)] * 2


def test_a_greeting_beside_a_statement_is_no_literal_repetition(ann):
    results = plan_both(ann, f"สวัสดีครับ\n{THAI}", "ว่าไง", "สวัสดีครับ")
    assert [is_taken for is_taken, _, _ in results] == [False, False]


def test_other_spellings_of_a_text_are_offered_and_go_only_if_included(ann):
    talk = ann.conversation("chat")
    exact = talk.add("user", "Mi jefe es Núñez.")
    escaped = talk.add("tool", json.dumps({"boss": "Núñez"}))
    plain = talk.add("user", "Nunez está enfermo.")
    entry = ann.add("Works for NUNEZ.")
    changed = ann.add("Likes Nunez.", key="likes")
    ann.add("Likes tea.", key="likes")
    plan = ann.plan_erasure(containing="Núñez")
    assert [item.id for item in plan.items] == [exact.id, escaped.id]
    offers = [(plain.id, "text"), (entry.id, "text"), (changed.id, "earlier-version")]
    assert [(item.id, item.reason) for item in plan.possible] == offers
    plan.apply(include=[entry])
    assert ([message.id for message in talk.messages()], [row.id for row in ann.list()]) == ([plain.id], [changed.id])


def test_the_shell_shows_other_spellings_when_there_is_nothing_else(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path) as memory:
        entry = memory.add("My card is 4111 1111 1111 1111.", user="ann")
    command = ["forget", "--user", "ann", "--containing", "4111111111111111", "--data", str(tmp_path)]
    assert main(command) == 0
    assert f"Other spellings, which stay: 1\n  possible    {entry.id}" in capsys.readouterr().out
    assert main([*command, "--include", entry.id, "--apply"]) == 0
    assert "Erased for good: memories 1, messages 0." in capsys.readouterr().out
