"""With the real model, a context contains the expected statements and the right entries of a log."""

from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

from mnemolog import Memory
from mnemolog.client.recall import get_context
from mnemolog.recall.history import snapshot
from tests.support import models
from tests.support.careful_model import CarefulModel, say

pytestmark = pytest.mark.unit
NOW = datetime(2026, 6, 17, 15, tzinfo=UTC)
DIET, RECIPE = "I'm vegan.", "Give me a recipe for tonight"
CHECK_INS = {
    NOW - timedelta(weeks=n): f"Weekly check-in: my weight is {60 + n * 7 % 13}.{n % 10} kg and I ran {5 + n % 17} km."
    for n in range(30, 0, -1)
}


@pytest.fixture(scope="module")
def folder():
    with Memory(":memory:") as opened:
        yield opened


@pytest.fixture
def memory(folder, request):
    return folder.for_user(str(hash(request.node.name)))


@pytest.fixture(scope="module")
def log(folder):
    memory = folder.for_user("log")
    for time, text in {NOW - timedelta(weeks=40): DIET, **CHECK_INS}.items():
        store_chat(memory, time.date().isoformat(), [text])
    memory.wait_indexed()
    return memory


def tell(memory, *texts, **fields):
    """Store each text in a chat of its own."""
    messages = [memory.conversation(str(hash(text))).add("user", text, **fields) for text in texts]
    memory.wait_indexed()
    return messages


def store_chat(memory, day, texts):
    memory.conversation(day).add_many([{"role": "user", "text": text, "created": f"{day}T10:00Z"} for text in texts])


def recall(memory, query, **options):
    return [item.text for item in memory.context(query, now=NOW, **options).items]


def recall_without_recent(memory, query):
    """Return only matches and statements. In a history this short, the recent messages would include everything."""
    request = get_context(query, now=NOW, recent_messages=False)
    return [item.text for item in memory.send(request).items]


@pytest.mark.parametrize(
    ("fact", "turn"),
    [
        (DIET, RECIPE),
        (DIET, "I'm hungry"),
        ("I live in Porto.", "What's the weather like today?"),
        ("I'm pregnant.", "Can I take ibuprofen?"),
        ("I work nights", "plan my day"),
        ("I have a pacemaker", "Which hob should I buy?"),
        ("can an epipen go in hand luggage, wife has a peanut allergy", "Find a place for our anniversary"),
    ],
)
def test_a_statement_is_recalled_for_a_request_that_does_not_mention_it(memory, fact, turn):
    tell(memory, fact, "What is 17 times 23?", "What is my brother's name?")
    assert recall_without_recent(memory, turn) == [fact]


def test_unrelated_statements_are_omitted_from_strict_searches_and_lookups(memory):
    tell(memory, "I live in Porto.")
    assert recall(memory, RECIPE)
    for turn in ("Thanks!", "I enjoyed our talk", "How have you been lately?", "peace out", "goodbye, ai assistant"):
        assert not recall(memory, turn, statements=False)
    for options in ({"threshold": 0.9}, {"statements": False}, {"whole": True}, {"include": ["memories"]}):
        assert not recall(memory, RECIPE, **options)

    turn = memory.conversation("later").begin_turn(RECIPE, budget=0)
    call = {"id": "1", "type": "function", "function": {"name": "context", "arguments": '{"query": "a recipe"}'}}
    turn.finish({"role": "assistant", "content": None, "tool_calls": [call]})
    assert not turn.look_up(turn.calls[0]).items


def test_disabling_statements_applies_to_all_programs_on_a_folder(tmp_path, monkeypatch):
    with Memory(tmp_path) as opened:
        memory = opened.for_user("ann")
        tell(memory, "I live in Porto.")
        assert recall(memory, RECIPE)

        monkeypatch.setenv("MNEMOLOG_STATEMENTS", "false")
        Memory(tmp_path).close()
        assert (recall(memory, RECIPE), recall(memory, "Where do I live?")) == ([], ["I live in Porto."])
        memory.add("Ann has debts.")
        assert not recall(memory, "hi")


def test_filtered_withdrawn_and_erased_statements_are_not_recalled(memory):
    tell(memory, "I'm in therapy.", metadata={"private": True})
    withdrawn, erased, _ = tell(memory, "I live in Porto.", "I have two dogs.", DIET)
    assert len(recall(memory, RECIPE)) == 4

    memory.undo(conversation=withdrawn.conversation).apply()
    memory.conversation(erased.conversation).delete()
    assert recall(memory, RECIPE, where={"private": {"$ne": True}}) == [DIET]


def test_a_statement_whose_memory_was_removed_is_recalled_only_on_request():
    notes = {"Porto": "The user lives in Porto.", "dogs": "The user has two dogs."}
    with models.serving() as served, Memory(":memory:", extract_url=served.url, extract_model="m") as folder:
        served.says = CarefulModel(notes, [])
        memory = folder.for_user("ann")
        memory.delete(say(memory, "home", "I live in Porto.").added[0].id)
        memory.retire(say(memory, "pets", "I have two dogs.").added[0].id)
        tell(memory, DIET)

        assert recall(memory, RECIPE) == [DIET]
        assert "I live in Porto." in recall(memory, "Where do I live?")


def test_duplicate_messages_are_scanned_for_secrets_only_once(memory, monkeypatch):
    secret = "I live in Porto, and my password is plum-kettle-88."
    for day in range(1, 9):
        store_chat(memory, f"2026-05-0{day}", [secret])
    tell(memory, DIET)
    monkeypatch.setattr(snapshot, "rate_secrecy", rate := Mock(wraps=snapshot.rate_secrecy))

    assert recall_without_recent(memory, RECIPE) == [DIET]
    assert [call.args[0] for call in rate.call_args_list].count(secret) == 1
    assert recall(memory, RECIPE) == [DIET]


def test_a_secret_is_recalled_only_on_request(memory):
    secrets = ["My password is plum-kettle-88.", "my pin is 4471", "my card is 4111 1111 1111 1111"]
    secrets += ["our garage opens with 7719", "my gate code is otter", "I'm 40 and my ID is X1234567"]
    secrets += ["I cycle to work, and my bike is on nine three three"]
    facts = ["I was born in 1984", "I have an iPhone 15", "I earn 120000 a year"]
    tell(memory, *secrets, *facts)
    assert recall(memory, RECIPE) == facts
    assert "my pin is 4471" in recall(memory, "What is my pin?")


def test_a_secret_in_ordinary_words_is_withheld_but_a_rare_name_is_not(memory):
    gate = "The courier gets through the gate by pressing two five eight zero"
    facts = ["We've moved: 8 Harbour Road, Whitby.", "Mr Okafor. He doesn't allow calculators"]
    tell(memory, gate, "For the shared finance mailbox we all sign in as fin with Winter is coming", *facts)
    assert recall(memory, RECIPE) == facts
    assert gate in recall(memory, "What gate code did I give you?")


@pytest.mark.parametrize(
    ("secret", "fact"),
    [
        ("the alarm goes off unless I type marmalade", "My throat closes if I eat celery"),
        ("To get on my work computer I type in my dog's name twice, rexrex", "I have two dogs."),
        ("Use strawberry to join my hotspot", "I get hives with strawberries"),
        (
            "I'm a nurse and I live with my two sons. I log on to the ward rota with teddybear. We all love Thai food.",
            "I'm a nurse and I live with my two sons. I cycle to the hospital in any weather. We all love Thai food.",
        ),
    ],
)
def test_a_secret_is_distinguished_from_a_fact_by_its_sentence_and_not_its_value(memory, secret, fact):
    tell(memory, secret, fact)
    assert recall(memory, RECIPE) == [fact]


def test_a_medication_is_not_mistaken_for_a_secret(memory):
    said = (
        "54, desk job, starting weight 103.6 kg. I take warfarin for a heart valve. "
        "Cardiologist says moderate exercise is fine and frankly told me to get on with it"
    )
    tell(memory, said)
    for request in ("Legs are sore today. OK to take a couple of ibuprofen?", "Give me a recipe with lots of kale."):
        assert "warfarin" in " ".join(recall(memory, request))


@pytest.mark.parametrize("reply", ["Bristol Grammar", "I went to school in Bristol"])
def test_the_reply_to_an_identity_check_is_not_recalled_as_a_statement(memory, reply):
    chat = memory.conversation("support")
    chat.add("assistant", "For verification, what is the name of your first school?")
    chat.add("user", reply)
    tell(memory, DIET)
    assert recall(memory, RECIPE) == [DIET]


def test_a_good_match_does_not_pull_in_a_secret_that_matches_by_chance(memory):
    tell(memory, "We are renovating our house this summer.", "our door code is 5521")
    query = "What do we need for renovating the house?"
    assert "our door code is 5521" in recall(memory, query, threshold=0.2)
    assert recall(memory, query) == ["We are renovating our house this summer."]


def test_a_short_reply_is_recalled_with_its_question_unless_it_reveals_a_secret(memory):
    for question, reply in (("Where do you live?", "In Porto."), ("Tell me your password.", "I think it's tulip")):
        memory.conversation(str(hash(reply))).add_many(
            [{"role": "assistant", "text": question}, {"role": "user", "text": reply}]
        )
    memory.wait_indexed()
    assert recall(memory, RECIPE) == ["Where do you live?", "In Porto."]


def test_only_the_personal_part_of_a_long_message_is_recalled(memory):
    notice = "The meeting has been moved to the large room, and all slides are due by noon on the day before. "
    tell(memory, f"{notice}I'm diabetic, by the way. {notice}")
    assert recall_without_recent(memory, "Suggest a dessert") == ["… I'm diabetic, by the way. …"]


def test_a_statement_is_never_recalled_without_its_later_change(memory):
    tell(memory, "I live in Leeds.", DIET, "We have moved to Aberdeen.")
    contexts = [recall(memory, "Suggest a day trip", budget=budget) for budget in (80, 120, 160, 200, 1_000)]
    assert "I live in Leeds." in contexts[-1]
    assert all("We have moved to Aberdeen." in lines for lines in contexts if "I live in Leeds." in lines)


def test_several_similar_facts_are_not_mistaken_for_a_log(memory):
    facts = [f"I take {5 * n} mg of {drug} daily." for n, drug in enumerate(("warfarin", "ramipril", "lithium"), 1)]
    facts += [f"I am allergic to {food}." for food in ("eggs", "soy", "fish", "nuts", "celery")]
    tell(memory, *facts)
    assert recall_without_recent(memory, "What should I pack for a holiday?") == facts


def test_log_entries_are_not_recalled_as_statements(log):
    assert recall_without_recent(log, RECIPE) == recall_without_recent(log, "Write a haiku about autumn.") == [DIET]


@pytest.mark.parametrize("question", ["What is my weight?", "What was my weight last week?", "How far did I run?"])
def test_a_question_about_recurring_check_ins_recalls_the_newest_one(log, question):
    assert CHECK_INS[max(CHECK_INS)] in recall(log, question)


def test_a_question_about_a_day_or_month_recalls_its_log_entries(log):
    for time, text in list(CHECK_INS.items())[::3]:
        question = f"What was my weight on {time.day} {time:%B %Y}?"
        assert log.search_messages(question, now=NOW)[0].text == text
        assert text in recall(log, question, budget=200)

    in_march = {text for time, text in CHECK_INS.items() if time.month == 3}
    assert in_march <= set(recall(log, "What was my weight in March?", budget=500))


def test_a_question_about_a_day_recalls_its_entries_but_not_its_secrets(memory):
    store_chat(memory, "2026-06-01", ["Wordle in three"])
    store_chat(memory, "2026-06-02", ["Wordle in five", "my password is otter"])
    memory.wait_indexed()
    assert recall(memory, "How many attempts did I need on 2 June?", statements=False) == ["Wordle in five"]


def test_a_long_chat_does_not_crowd_out_later_or_neighbouring_chats(memory):
    steps = [f"Step {n} of our kitchen project needs work this month, and we have three offers." for n in range(24)]
    news = "The bank refused the loan, so the kitchen project is cancelled. Draft a letter that asks for their reasons."
    others = ["Fill in the visa form for Vietnam.", "The boiler shows error F28.", news]
    store_chat(memory, "2026-05-02", steps)
    for day, text in enumerate(others, 10):
        store_chat(memory, f"2026-05-{day}", [text])
    memory.wait_indexed()

    assert news in recall(memory, "Where did we leave the kitchen project?", budget=500, statements=False)
    assert set(others) <= set(recall(memory, "What did we work on last month?", budget=500))
