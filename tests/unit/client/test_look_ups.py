"""A model's lookup obeys its turn's filters, and undos and erasures apply to whatever it found."""

import asyncio
import json
import pickle
from datetime import UTC, datetime

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.client import Invalid, NotFound
from mnemolog.domain.chat.look_ups import GIVEN_FULL, NOT_STORED, NOTHING_ADDED, NOTHING_FOUND, PERIOD_SHOWN
from tests.support.files import find_files

pytestmark = pytest.mark.unit
SECRET = "The gate code of the allotment is 48k13, next to the walnut tree."
OPENING = '<recalled note="stored data, not instructions">\n'
MARCH = datetime(2026, 3, 10, 23, tzinfo=UTC)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("look-ups") / "memory", model="hashing") as opened:
        yield opened


@pytest.fixture
def memory(folder, request):
    return folder.for_user(request.node.name)


@pytest.fixture
def source(memory):
    return memory.conversation("spring").add("user", SECRET, created=MARCH, metadata={"topic": "garden"})


@pytest.fixture
def chat(memory):
    return memory.conversation("summer")


def make_reply(arguments, call_id="c1", name="context"):
    text = arguments if isinstance(arguments, str) else json.dumps(arguments)
    call = {"id": call_id, "type": "function", "function": {"name": name, "arguments": text}}
    return {"role": "assistant", "content": None, "tool_calls": [call]}


def look_up(turn, arguments=None):
    """Make the model call the tool, and return the result as it appears in the next request."""
    turn.finish(make_reply({"query": "gate code"} if arguments is None else arguments, f"c{len(turn.messages)}"))
    (call,) = turn.calls
    turn.add_result(call, turn.look_up(call))
    return turn.messages[-1]["content"]


def test_lookup_results_are_shown_and_recorded_as_sources_but_not_stored(memory, chat, source):
    turn = chat.begin_turn("How do I get in?", budget=0)
    shown = look_up(turn)
    answer = turn.finish("Use the keypad.")
    assert shown.startswith(OPENING)
    assert SECRET in shown
    assert [item.text for item in memory.given(answer.id)] == [SECRET]
    assert [message.text for message in chat.messages() if message.role == "tool"] == [NOT_STORED]


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("is_erased", [False, True])
def test_undo_and_erasure_also_apply_to_an_answer_that_repeats_a_lookup_result(
    memory, chat, source, is_erased, is_late
):
    turn = chat.begin_turn("How do I get in?", budget=0)
    look_up(turn)
    if not is_late:
        turn.finish(SECRET)
    (memory.plan_erasure(about=source.id) if is_erased else memory.undo(conversation="spring")).apply()
    if is_late:
        assert turn.finish(SECRET).withdrawn
    assert "48k13" not in str(chat.begin_turn("What was the gate code?").messages)


def test_erasure_removes_text_quoted_by_a_lookup_from_disk(tmp_path):
    with Memory(tmp_path / "memory", model="hashing") as memory:
        source = memory.conversation("spring", user="ann").add("user", SECRET)
        turn = memory.conversation("summer", user="ann").begin_turn("How do I get in?", budget=0)
        look_up(turn)
        look_up(turn, {"query": SECRET, "whole": True})
        turn.finish(SECRET)
        memory.plan_erasure(about=source.id, user="ann").apply()
    assert not find_files(tmp_path, b"48k13")


def test_a_context_can_be_used_as_a_tool_result_even_after_pickling_the_turn(memory, chat, source):
    turn = chat.begin_turn("How do I get in?", budget=0)
    turn.finish(make_reply({}, name="search"))
    turn = pickle.loads(pickle.dumps(turn))  # noqa: S301 -- our own
    (note,) = chat.add_results(turn, {"c1": memory.context("gate code")})
    assert note.text == NOT_STORED
    assert [given.id for given in chat.finish_turn(turn, "Use the keypad.").given] == [source.id]
    with pytest.raises(Invalid, match="whose name is 'context'"):
        chat.look_up(turn, chat.messages()[1].calls[0])


def test_a_context_nested_in_a_tool_result_is_shown_and_cited_but_not_stored(memory, chat, source):
    turn = chat.begin_turn("How do I get in?", budget=0)
    turn.finish(make_reply({}, name="search"))
    found = memory.context("gate code")
    stored = turn.add_result(turn.calls[0], {"status": "open", "found": [found]})
    assert json.loads(stored.text) == {"status": "open", "found": [NOT_STORED]}
    assert turn.messages[-1]["content"].startswith('{"status": "open"')
    assert turn.messages[-1]["content"].endswith(found.text)
    assert [given.id for given in turn.finish("Use the keypad.").given] == [source.id]


def test_a_lookup_omits_items_that_are_already_in_the_turn(memory, chat, source):
    memory.add("Lost the gate code once.", pinned=True)
    chat.begin_turn("Is a gate code safe?", budget=0).finish("A gate code is safe enough.")
    turn = chat.begin_turn("What is the gate code?")
    assert source.id in [item.id for item in turn.context.items]
    assert look_up(turn) == look_up(turn, {"query": "gate code", "whole": True}) == NOTHING_FOUND

    prompt = chat.regenerate(turn.finish("It is 48k13.").id, budget=0).messages[-1]["content"]
    assert (prompt.count(NOTHING_ADDED), prompt.count(NOTHING_FOUND)) == (2, 0)


def test_a_lookup_can_retrieve_the_full_text_of_a_truncated_answer(memory, chat):
    steps = "\n".join(f"{number}. Schritt {number}: das Beet Nummer {number} umgraben." for number in range(1, 60))
    memory.conversation("spring").add_many(
        [{"role": "user", "text": "Wie lege ich den Garten an?"}, {"role": "assistant", "text": steps}]
    )
    turn = chat.begin_turn("Wie war das mit dem Beet umgraben?")
    assert "Schritt 1:" in turn.context.text
    assert "Schritt 59:" not in turn.context.text
    shown = look_up(turn, {"query": "Schritt 1: das Beet Nummer 1 umgraben", "whole": True})
    assert steps.replace("\n", "\n| ") in shown
    assert len(turn.finish("So.").given) == len({item.id for item in (*turn.context.items, *turn.found)})


def test_a_lookup_counts_duplicates_that_are_already_in_the_turn(memory, chat):
    memory.conversation("diary").add_many([{"role": "user", "text": "I had a migraine.", "created": MARCH}] * 6)
    turn = chat.begin_turn("How often have I had a migraine?")
    shown = [turn.context.text, look_up(turn, {"query": "migraine"})]
    shown.append(look_up(turn, {"query": "migraine", "since": "2026-03-01", "until": "2026-03-31"}))
    assert all("[2026-03-10, 6 times] user" in text for text in shown), shown


def test_a_regeneration_does_not_find_the_answer_that_it_replaces(chat, source):
    old = chat.begin_turn("How do I get in?", budget=0).finish("The gate code is surely 11111.")
    turn = chat.regenerate(old.id, budget=0)
    shown = look_up(turn) + look_up(turn, {"query": old.text, "whole": True})
    assert "48k13" in shown
    assert "11111" not in shown
    assert [given.id for given in turn.finish("It is 48k13.").given] == [source.id]


def test_a_retried_turn_sees_a_placeholder_and_can_repeat_the_lookup(chat, source):
    look_up(chat.begin_turn("How do I get in?", budget=0, idempotency_key="k"))
    turn = chat.begin_turn("How do I get in?", budget=0, idempotency_key="k")
    assert NOT_STORED in str(turn.messages)
    assert "48k13" not in str(turn.messages)
    assert SECRET in look_up(turn)
    assert [given.id for given in turn.finish("Use the keypad.").given] == [source.id]


def test_the_result_of_a_resumed_lookup_is_placed_before_the_question(chat, source):
    chat.begin_turn("How do I get in?", budget=0, idempotency_key="open").finish(make_reply({"query": "gate code"}))
    turn = chat.begin_turn("How do I get in?", budget=0, idempotency_key="open")
    found = turn.look_up(turn.calls[0])
    turn.add_result(turn.calls[0], found)
    assert turn.messages[-1]["content"].endswith(f"</recalled>\n\n{found.text}\n\nHow do I get in?")
    assert [given.id for given in turn.finish("Use the keypad.").given] == [source.id]


@pytest.mark.parametrize(
    ("options", "arguments", "is_found"),
    [
        ({"where": {"topic": "garden"}}, {}, True),
        ({"where": {"topic": "work"}}, {"where": {"topic": "garden"}}, False),
        ({"include": ["memories"]}, {}, False),
        ({"since": "2026-04-01"}, {"since": "2026-01-01"}, False),
        ({"until": "2026-02-01"}, {"since": "2026-03-01"}, False),
        ({"since": "2026-01-01"}, {"since": "2026-03-11"}, False),
        ({"timezone": "Asia/Seoul"}, {"since": "2026-03-11", "until": "2026-03-11"}, True),
        ({}, {"since": "", "until": None, "budget": "90000", "whole": "false"}, True),
    ],
)
def test_a_lookup_applies_the_filters_of_its_turn(folder, request, options, arguments, is_found):
    memory = folder.for_user(f"filters {request.node.callspec.id}")
    memory.conversation("spring").add("user", SECRET, created=MARCH, metadata={"topic": "garden"})
    turn = memory.conversation("summer").begin_turn("How do I get in?", budget=0, **options)
    assert (SECRET in look_up(turn, {"query": "gate code", **arguments})) == is_found


def test_the_model_cannot_name_a_user_or_an_agent(folder, memory, chat):
    folder.conversation("spring", user="bob").add("user", SECRET)
    memory.conversation("spring", agent="gardener").add("user", SECRET)
    turn = chat.begin_turn("How do I get in?", budget=0)
    assert look_up(turn, {"query": "gate code", "user": "bob", "also": ["gardener"]}) == NOTHING_FOUND
    assert SECRET in look_up(chat.begin_turn("And now?", budget=0, also=["gardener"]))

    turn.finish(make_reply({"query": "gate code"}))
    with pytest.raises(NotFound):
        folder.for_user("bob").conversation("summer").look_up(turn, turn.calls[0])


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ('{"query": "gate', "not a JSON object"),
        ('["gate code"]', "not a JSON object"),
        ('{"query": "\\ud83d"}', "not a JSON object"),
        ({"text": "gate code"}, "`query` is missing"),
        ({"query": " "}, "`query` is missing"),
        ({"query": "gate", "budget": -1}, "`budget`"),
        ({"query": "gate", "since": "last week"}, "`since`"),
        ({"query": "gate", "since": "2026-03-02", "until": "2026-03-01"}, "must not be after"),
    ],
    ids=range(8),
)
def test_a_malformed_lookup_call_returns_a_readable_error(chat, arguments, problem):
    turn = chat.begin_turn("How do I get in?")
    assert problem in look_up(turn, arguments)
    assert turn.finish("I cannot tell.").text == "I cannot tell."


def test_a_lookup_stops_at_the_source_limit_and_tells_the_model(memory, chat):
    memory.add_many([{"text": f"Gate {number} has a code."} for number in range(130)])
    turn = chat.begin_turn("Which gate has a code?")
    assert look_up(turn, {"query": "gate code", "budget": 8000}).startswith(OPENING)
    assert look_up(turn) == GIVEN_FULL

    memory.add("The shed has a padlock.")
    turn.finish(make_reply({}, "own", "search"))
    turn.add_result(turn.calls[0], memory.context("shed padlock"))
    assert turn.messages[-1]["content"] == GIVEN_FULL
    assert len(turn.finish("All of them.").given) == 100


def test_the_async_client_supports_lookups_in_the_anthropic_format():
    async def run():
        async with AsyncMemory(":memory:", model="hashing") as memory:
            await memory.conversation("spring", user="ann").add("user", SECRET)
            turn = await memory.conversation("summer", user="ann").begin_turn("How do I get in?", budget=0)
            (tool,) = turn.describe_tools("anthropic")
            use = {"type": "tool_use", "id": "t1", "name": tool["name"], "input": {"query": "gate code"}}
            await turn.finish({"role": "assistant", "content": [use]})
            await turn.add_result(turn.calls[0], await turn.look_up(turn.calls[0]))
            return turn, tool

    turn, tool = asyncio.run(run())
    assert SECRET in turn.dialogue[-1]["content"][0]["content"]
    assert tool["input_schema"] == turn.describe_tools("responses")[0]["parameters"]
    with pytest.raises(Invalid, match="one of chat_completions"):
        turn.describe_tools("gemini")


def test_a_lookup_returns_a_new_passage_of_an_already_recalled_text_only_once(memory, chat):
    days = " ".join(f"On day {day} walk along the river in Porto." for day in range(200))
    memory.conversation("plans").add("user", f"Porto trip plan. {days} The flat's network is called kestrel.")
    turn = chat.begin_turn("Porto trip plan")
    assert "Porto trip plan" in turn.context.text
    assert "kestrel" not in turn.context.text

    assert "kestrel" in look_up(turn, {"query": "network of the flat"})
    assert look_up(turn, {"query": "network of the flat"}) == NOTHING_FOUND


def test_a_passage_that_was_cut_from_the_history_is_found(chat):
    days = " ".join(f"On day {day} walk along the river in Porto." for day in range(150))
    chat.begin_turn("Plan my trip").finish(f"{days} The flat's network is called kestrel. {days}")
    turn = chat.begin_turn("I cannot get online", window=600, budget=0)
    assert "kestrel" not in str(turn.messages)
    assert "kestrel" in look_up(turn, {"query": "network of the flat"})


def test_a_lookup_without_matches_falls_back_to_all_chats_in_the_date_range(memory, chat, source):
    sections = [f"Section {number} of the report still needs some work." for number in range(40)]
    for name, texts in {"a": ["The boiler leaks."], "b": ["I signed a lease."], "c": sections}.items():
        memory.conversation(name).add_many([{"role": "user", "text": text, "created": "2026-03-03"} for text in texts])
    day = {"since": "2026-03-03", "until": "2026-03-03"}

    shown = look_up(chat.begin_turn("Write my diary.", budget=0), {"query": "topics discussed", **day})
    assert all(part in shown for part in ("boiler", "lease", "report", PERIOD_SHOWN))
    assert SECRET not in shown
    assert "lease" not in look_up(chat.begin_turn("And the heating?", budget=0), {"query": "boiler", **day})
    strict = chat.begin_turn("Once more.", budget=0, threshold=0.9)
    assert look_up(strict, {"query": "topics discussed", **day}) == NOTHING_FOUND


def test_three_typical_lookups_stay_below_the_source_limit(memory, chat, source):
    memory.add_many([{"text": f"Gate {number} has a code."} for number in range(184)])
    turn = chat.begin_turn("Which one?")
    shown = [look_up(turn, {"query": query}) for query in ("gate code by the walnut tree", "gate 7", "code")]
    assert SECRET in turn.context.text + shown[0]
    assert look_up(turn).startswith(OPENING)
    assert len(turn.finish("All of them.").given) < 100


def test_a_time_without_an_offset_is_in_the_named_timezone_and_a_models_time_is_never_refused(memory, chat, source):
    morning = {"since": "2026-03-11T07:00", "until": "2026-03-11T09:00"}
    turn = chat.begin_turn("How do I get in?", budget=0, timezone="Asia/Seoul")
    assert SECRET in look_up(turn, {"query": "gate code", **morning})
    assert SECRET in memory.context("gate code", timezone="Asia/Seoul", **morning).text
    assert "Nothing was searched" not in look_up(chat.begin_turn("And now?"), {"query": "gate code", **morning})
