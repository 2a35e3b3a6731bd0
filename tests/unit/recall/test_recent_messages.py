"""With the real model, recent messages fill a context's spare room, but never bring back hidden text."""

from itertools import product

import pytest

from mnemolog import Memory
from tests.support import models
from tests.support.careful_model import CarefulModel, say

pytestmark = pytest.mark.unit
UNRELATED = "How tall is Everest?"
PUBLIC = {"private": {"$ne": True}}
LETTER = "Help me write a cover letter for a bakery", "Here is a first draft. Shall I shorten it?"
RECIPE = "Give me a recipe for tonight"
RECIPE_REQUESTS = [
    f"Is there a {sort} recipe for tonight that suits a {occasion}, and how long would it take from start to end?"
    for sort, occasion in product(("quick", "fancy", "simple", "classic", "fun"), ("film", "party", "storm", "quiz"))
]


@pytest.fixture(scope="module")
def folder():
    with Memory(":memory:") as opened:
        yield opened


@pytest.fixture
def memory(folder, request):
    return folder.for_user(str(hash(request.node.name)))


def take_turn(memory, chat, question, answer, **options):
    turn = memory.conversation(chat).begin_turn(question, **options)
    turn.finish(answer)
    memory.wait_indexed()
    return turn.question


def store(memory, chat, texts):
    memory.conversation(chat).add_many([{"role": "user", "text": text} for text in texts])
    memory.wait_indexed()


def recall_unasked(memory, **options):
    return "".join(memory.context(turn, **options).text for turn in ("hi", UNRELATED))


@pytest.mark.parametrize(
    ("said", "turn"),
    [
        ("Hi, I'm Tom", "hi"),
        ("Always answer in French.", "Good morning!"),
        ("Always answer in French.", UNRELATED),
        ("my budget for the sofa is 800-1200", "hi"),
        ("我对花生过敏", "推荐一个零食"),
    ],
)
def test_a_short_history_is_recalled_for_any_turn(memory, said, turn):
    take_turn(memory, "first", said, "OK.")
    assert said in memory.context(turn).text
    assert not memory.context(turn, statements=False).items


@pytest.mark.parametrize("turn", ["Let's continue where we left off", "continue"])
def test_a_new_chat_recalls_only_the_final_answer_of_the_previous_chat(memory, turn):
    take_turn(memory, "older", "What is 17 times 23?", "391.")
    take_turn(memory, "last", *LETTER)
    assert [item.text for item in memory.context(turn).items] == ["What is 17 times 23?", *LETTER]


def test_only_a_short_turn_gives_the_last_chats_ending_priority_over_matches(memory):
    store(memory, "recipes", RECIPE_REQUESTS)
    take_turn(memory, "last", *LETTER)
    assert "shorten" in memory.context(RECIPE, budget=400).text
    assert "shorten" not in memory.context(f"{RECIPE}, and say how long it takes", budget=400).text


def test_a_longer_request_resumes_the_last_chat_but_a_long_question_does_not(memory):
    store(memory, "recipes", RECIPE_REQUESTS)
    take_turn(memory, "last", *LETTER)
    assert "shorten" in memory.context("Go on, and then a recipe for tonight", budget=400).text
    assert "shorten" not in memory.context("Is there a good recipe for tonight?", budget=400).text


def test_a_long_answer_keeps_its_last_sentence_whole(memory):
    last = f"Of these, I would take the coast road, because it is {'much, ' * 12}much quieter than the others."
    take_turn(memory, "last", "Plan a ride", "There are many roads to the village. " * 20 + last)
    assert f" … {last}" in memory.context("hi").text


def test_an_overview_contains_no_password(memory):
    facts = ["I live in Porto.", "My order has the number 48213377."]
    store(memory, "chat", [*facts, "My password is otter.", "ŞİFREM samur", "I bought HK4M-7TQ2-B9XD"])
    assert [item.text for item in memory.context("What do you know about me?").items] == facts


def test_a_long_message_is_checked_for_secrets_in_full_and_shown_by_its_start_and_end(memory):
    filler = "The meeting has been moved to the large room. " * 60
    store(memory, "chat", [f"Minutes. {filler}The password is otter. {filler}", f"Agenda. {filler}Signed, Bo"])
    (item,) = memory.context("hi").items
    assert item.text.startswith("Agenda.")
    assert item.text.endswith("Signed, Bo")
    assert len(item.text) <= len(" … ") + 300


def test_no_recalled_answer_reveals_a_secret_even_indirectly(memory):
    secret = take_turn(memory, "1", "My wifi password is marmalade", "Noted.")
    first_hand = memory.conversation("2").add("assistant", "You said it is marmalade.", given=[secret])
    assert "marmalade" not in recall_unasked(memory)

    memory.conversation("3").add("assistant", "As I said: marmalade.", given=[first_hand])
    assert "marmalade" not in recall_unasked(memory)


def test_a_chat_with_a_filtered_message_gives_no_recent_messages(memory):
    take_turn(memory, "1", "I have a biopsy on Friday", "Good luck.", metadata={"private": True})
    take_turn(memory, "1", "What should one bring?", "For your biopsy, bring a friend.")
    assert "bring a friend" in recall_unasked(memory)
    assert "bring" not in recall_unasked(memory, where=PUBLIC)


def test_an_answer_is_left_out_once_a_message_of_its_chat_is_deleted(memory):
    asked = take_turn(memory, "1", "Is a test for hepatitis always right?", "No.")
    take_turn(memory, "1", "Why not?", "A test for hepatitis needs confirming.")
    assert "confirming" in recall_unasked(memory)

    memory.conversation("1").delete_message(asked.id)
    assert "hepatitis" not in recall_unasked(memory)


@pytest.mark.parametrize("removal", ["delete", "retire"])
def test_an_answer_is_left_out_once_one_of_its_source_memories_is_removed(memory, removal):
    entry = memory.add("Ann has debts.")
    take_turn(memory, "1", "Which sofa is good?", "As you owe money, a used one.")
    assert "owe" in recall_unasked(memory)

    getattr(memory, removal)(entry.id)
    assert "owe" not in recall_unasked(memory)


def test_a_regeneration_does_not_count_as_a_deletion(memory):
    chat = memory.conversation("1")
    chat.regenerate(chat.begin_turn(LETTER[0]).finish("No.").id).finish(LETTER[1])
    assert "shorten" in recall_unasked(memory)


def test_messages_from_before_a_request_to_forget_are_not_recalled_as_recent():
    fact, request = "The user lives in Porto.", "The user asks to forget where they live."
    with models.serving() as served, Memory(":memory:", extract_url=served.url, extract_model="m") as folder:
        served.says = CarefulModel({"Porto": fact, "Forget": (request, "retraction")}, [(fact, request)])
        memory = folder.for_user("ann")
        say(memory, "home", "I live in Porto.")
        store(memory, "trams", ["Write a poem about a river"])
        assert "river" in recall_unasked(memory)

        say(memory, "request", "Forget where I live.")
        store(memory, "later", ["What is 17 times 23?"])
        assert [item.text for item in memory.context("hi").items] == ["What is 17 times 23?"]


def test_a_message_in_another_chat_does_not_change_the_context_of_an_open_turn(memory):
    take_turn(memory, "last", *LETTER)
    chat = memory.conversation("open")
    before = chat.context(RECIPE).text
    turn = chat.begin_turn(RECIPE)

    take_turn(memory, "other", "I'm vegan, and need a recipe.", "Noted.")
    assert chat.context(RECIPE).text == before

    turn.finish("Soup.")
    assert "vegan" in chat.context(RECIPE).text


def test_an_unrelated_remark_does_not_displace_a_fact(memory):
    remark = (
        "I got a new puppy last week, and he has stopped sleeping at night, so I am now tired all day and my back hurts"
        " from carrying his food and his basket up and down the stairs."
    )
    store(memory, "first", ["I have a severe peanut allergy."])
    store(memory, "recipes", RECIPE_REQUESTS)
    store(memory, "later", [remark])
    assert "peanut" in memory.context(f"{RECIPE}, please", budget=500).text


def test_context_for_a_long_history_is_the_same_with_a_cold_or_warm_cache(memory):
    verbs = "saw", "found", "drew", "lost", "counted", "noticed", "sorted"
    sorts = "blue", "tiny", "odd", "round", "shiny", "faded"
    things = "cloud", "pebble", "button", "shadow", "ribbon", "leaf", "arrow"
    store(memory, "first", ["I have coeliac disease, so gluten makes me seriously ill."])
    for verb in verbs:  # 294 remarks, more than one turn examines
        store(memory, verb, [f"I {verb} the {sort} {thing} just now" for sort, thing in product(sorts, things)])

    cold = memory.context(RECIPE).text
    recall_unasked(memory)
    assert "coeliac" in cold
    assert memory.context(RECIPE).text == cold
