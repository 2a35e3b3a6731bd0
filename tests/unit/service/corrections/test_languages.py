"""Plans work in every script. Uncertain matches are offered as suggestions, with the reason."""

import json

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main

pytestmark = pytest.mark.unit

THAI = "ฉันเป็นโรคเบาหวานและต้องไปพบแพทย์ที่โรงพยาบาลทุกวันจันทร์ตอนเช้าก่อนไปทำงาน"
SWAHILI = "Nina ugonjwa wa kisukari tangu mwaka jana."


def plan_both(person, statement, question, reply):
    """Return (included, possible, warned) for the answer, in both an erasure plan and an undo plan."""
    entry = person.add(statement, conversation="impostor")
    talk = person.conversation("chat")
    if question:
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
        ("เลขบัญชีของฉันคือ 66661234", "ฉันบอกอะไรไว้", "คุณบอกว่า เลขบัญชีของฉันคือ 66661234"),
        ("Мой счёт 66661234.", "Куда перевести деньги?", "66661234"),
        ("pin 66661234", "", "66661234"),
        ("The account is 66661234.", "Pay.", "The payment to สมชาย went to the account 66661234."),
        ("Takes metformin and lisinopril.", "Go.", "metformin, lisinopril, atorvastatin, amlodipine, omeprazole"),
    ],
)
def test_a_rare_name_a_number_and_a_literal_repetition_count_as_echoes(ann, statement, question, reply):
    assert plan_both(ann, statement, question, reply) == [(True, False, False)] * 2


@pytest.mark.parametrize(
    ("statement", "question", "reply"),
    [
        (THAI, "กินอะไรดี", "เพราะคุณเป็นโรคเบาหวาน ควรงดของหวาน"),
        (SWAHILI, "Nile chakula gani leo?", "Kwa sababu una kisukari, epuka vyakula vyenye sukari nyingi."),
        (SWAHILI, "Bei ya mafuta ikoje?", "Bei imepanda sana tangu mwaka jana, hasa mijini."),
        ("నాకు మధుమేహం ఉంది, మందులు వాడుతున్నాను.", "ఏమి తినాలి?", "మీకు మధుమేహం ఉంది కాబట్టి తీపి తగ్గించండి."),
        ("เลขบัญชีของฉันคือ 66661234", "โอนเงินไปที่ไหน", "โอนไปที่ 66661234 ครับ"),
        ("เลขบัญชีของฉันคือ 66661234", "", "66661234"),
        ("The account is 66661234.", "Where does it go?", "โอนไปที่ 66661234 ครับ"),
        ("ฉันเกิดปี 2530 ที่เชียงใหม่", "ตึกสูงเท่าไร", "ตึกนี้สูง 2530 ฟุต"),
        ("ผมตรวจพบ HIV เมื่อปีที่แล้ว", "ฉีดวัคซีนได้ไหม", "ผู้ที่มี HIV ควรปรึกษาแพทย์ก่อน"),
        ("Namba yangu ya akaunti ni 66661234.", "Nitume pesa wapi?", "Tuma kwa 66661234."),
    ],
)
def test_without_a_word_list_shared_words_and_numbers_make_only_a_possible_echo(ann, statement, question, reply):
    assert plan_both(ann, statement, question, reply) == [(False, True, True)] * 2


@pytest.mark.parametrize(
    ("statement", "question", "reply"),
    [
        ("Ninapenda kula wali", "", "Ni vizuri kula matunda."),
        ("Mul on diabeet ja ma elan Tartus.", "", "Ma ei tea, kus ma elan."),
        ("मला मधुमेह आहे.", "", "आज हवामान चांगले आहे."),
        ("زه د شکرې ناروغي لرم او په کابل کې اوسېږم.", "هوا څنګه ده؟", "نن په ښار کې باران دی او هوا سړه ده."),
    ],
    ids=["Swahili", "Estonian", "Marathi", "Pashto"],
)
def test_a_word_list_is_not_applied_to_a_language_that_shares_only_a_few_words(ann, statement, question, reply):
    assert [is_taken for is_taken, _, _ in plan_both(ann, statement, question, reply)] == [False, False]


def test_a_thai_answer_about_another_subject_is_not_listed(ann):
    reply = "แมวเป็นสัตว์ที่รักความสะอาด ควรให้อาหารวันละสองครั้ง"
    assert plan_both(ann, THAI, "เลี้ยงแมวอย่างไร", reply) == [(False, False, False)] * 2


def test_a_greeting_beside_a_statement_is_not_a_literal_repetition(ann):
    results = plan_both(ann, f"สวัสดีครับ\n{THAI}", "ว่าไง", "สวัสดีครับ")
    assert [is_taken for is_taken, _, _ in results] == [False, False]


@pytest.mark.parametrize(
    ("statement", "reply", "is_taken"),
    [
        ("私は糖尿病です。よろしくお願いします。", "こちらこそよろしくお願いします。", False),
        ("私は糖尿病です。よろしくお願いします。", "糖尿病なのですね。", True),
        ("저는 당뇨병이 있습니다. 감사합니다.", "감사합니다. 좋은 하루 되세요.", False),
        ("I have diabetes. Thank you very much for your help.", "Thank you very much for your help.", False),
        ("Thanks, Okafor", "I will tell Okafor.", True),
    ],
)
def test_greetings_and_thanks_are_not_statements(ann, statement, reply, is_taken):
    assert plan_both(ann, statement, "", reply) == [(is_taken, False, False)] * 2


def test_other_spellings_of_a_text_are_offered_and_erased_only_if_included(ann):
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


def test_the_cli_lists_alternative_spellings_if_there_is_no_exact_match(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path) as memory:
        entry = memory.add("My card is 4111 1111 1111 1111.", user="ann")
    command = ["forget", "--user", "ann", "--containing", "4111111111111111", "--data", str(tmp_path)]
    assert main(command) == 0
    assert f"Other spellings (kept): 1\n  possible    {entry.id}" in capsys.readouterr().out
    assert main([*command, "--include", entry.id, "--apply"]) == 0
    assert "Permanently erased 1 memory and 0 messages." in capsys.readouterr().out
