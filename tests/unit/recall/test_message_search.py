"""Tests for message embedding, vector storage, and each stage of ranking."""

import asyncio
import random
from collections import Counter

import numpy as np
import pytest

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.times import from_text
from mnemolog.domain.values.view_ops import Drop
from mnemolog.projections.embedding.batching import pack_batches
from mnemolog.projections.embedding.encoding import Encoding, Tokens
from mnemolog.projections.messages import table as message_table
from mnemolog.projections.messages.token_vectors import match_tokens, pack_tokens
from mnemolog.projections.vectors.message_indexer import EmbeddingRequest
from mnemolog.projections.views import keys
from tests.support.message_histories import ANN, History

pytestmark = pytest.mark.unit


@pytest.fixture(params=["attached", "indexed"])
def history(request):
    with asyncio.Runner() as runner:
        yield History(runner.run, request.param)


in_a_folder = pytest.mark.parametrize("history", ["attached"], indirect=True)
in_an_index = pytest.mark.parametrize("history", ["indexed"], indirect=True)


def test_the_first_search_uses_keywords_and_embeds_only_its_owners_messages_once(history):
    history.say("my daughter Mia")
    history.fill()
    history.say("of another tenant", ANN._replace(tenant="bolt"))
    history.model.gate.clear()
    hits, waiting = history.ask("daughter")
    assert (hits[0].message["content"], waiting) == ("my daughter Mia", 101)
    history.model.gate.set()
    before = history.find("daughter")
    assert len([text for text in history.model.texts if text != "daughter"]) == 101
    history.restart()
    assert history.ask("daughter").waiting == 0
    assert history.find("daughter") == before
    assert set(history.model.texts) == {"daughter"}


def test_guarantee_7_a_message_that_is_erased_while_it_is_embedded_leaves_no_vector(history):
    others, secret = history.fill(), history.say("my secret")
    history.model.gate.clear()
    history.ask("secret")
    history.until(lambda: "my secret" in history.model.texts)
    history.erase(secret)
    others.append(history.say("takes its place"))
    history.model.gate.set()
    assert "my secret" not in history.find("secret")
    assert history.list_embedded([*others, secret]) == others
    kept = history.ask("secret place")
    history.restart()
    assert history.ask("secret place") == kept


def test_erased_words_leave_the_cache_without_another_search(history, monkeypatch):
    monkeypatch.setattr("mnemolog.projections.owner_cache._CHECK_SECONDS", 0.01)
    monkeypatch.setattr("mnemolog.projections.owner_cache._IDLE_CHECKS", 10**9)
    secret, cache = history.say("my secret"), history.search._messages._indexes
    history.find("secret")
    assert cache.size
    history.write(Drop(secret))
    history.until(lambda: not cache._entries and not cache.size)


@in_a_folder
@pytest.mark.parametrize("cause", ["model", "rebuild", "damage"])
def test_unusable_vectors_are_recomputed(history, cause):
    key = history.say("green tea")
    history.find("tea")
    if cause == "rebuild":
        history.store.all_attachments.clear()
    else:
        history.restart()
    if cause == "model":
        history.model.model = "other@1"
    if cause == "damage":
        history.store.all_attachments[0][key]["vector"] += b"!"
    history.model.texts.clear()
    assert history.find("tea") == ["green tea"]
    assert history.model.texts.count("green tea") == 1


def test_a_search_works_even_if_the_model_is_down_or_fails_on_one_text(history):
    history.say("poison")
    history.say("green tea")
    history.model.away = True
    hits, waiting = history.ask("tea")
    assert ([hit.message["content"] for hit in hits], waiting) == (["green tea"], 2)
    history.model.away = False
    assert history.find("tea") == ["green tea", "poison"]


def test_withdrawn_messages_do_not_count_towards_the_result_limit(history):
    for _ in range(50):
        history.say("tea", withdrawn=True)
    history.say("a teapot")
    assert history.find("tea", limit=1) == ["a teapot"]


def test_messages_with_the_same_timestamp_are_all_found(history):
    for number in range(12):  # Keys sort as strings, so "10" comes before "9".
        history.say(f"word{number}", created=7)
        assert history.ask(f"word{number}").hits[0].message["content"] == f"word{number}"


def test_a_withdrawn_copy_does_not_hide_the_other_copies(history):
    history.say("Green  tea")
    kept = history.say("green tea")
    for _ in range(50):
        history.say("green tea", withdrawn=True)
    history.find("tea")
    assert [keys.message("acme", hit.message["id"]) for hit in history.ask("tea", for_prompt=True).hits] == [kept]


def test_an_unembedded_message_is_recalled_only_if_it_matches_enough_keywords(history):
    for text in ("What is the password?", "My bicycle is red", "I have two cats", "\u6211\u517b\u4e86\u732b"):
        history.say(text)
    history.model.away = True
    hits = history.ask("What is with the bicycles and the cats?", for_prompt=True).hits
    assert {hit.message["content"] for hit in hits} == {"My bicycle is red", "I have two cats"}
    assert len(history.ask("\u6211\u7684\u732b\u53eb\u4ec0\u4e48", for_prompt=True).hits) == 1


def test_a_withdrawn_message_does_not_pull_in_its_neighbours(history):
    history.fill(20)
    history.say("green tea", withdrawn=True)
    history.say("green tea?", group="a", role="ASSISTANT", withdrawn=True)
    history.say("Yes", group="a")
    history.say("Cake?", group="b", role="ASSISTANT")
    history.say("green tea, please", group="b", withdrawn=True)
    assert history.find("some green tea", for_prompt=True) == []


def test_a_repeated_daily_question_does_not_crowd_out_other_results(history):
    history.fill()
    history.say("I want the weather in Celsius, and never in Fahrenheit")
    for day in range(30):
        history.say("How is the weather?", group=f"day {day}")
        history.say(f"{day} degrees", group=f"day {day}", role="ASSISTANT")
    texts = history.find("the weather", for_prompt=True, limit=10)
    assert {"29 degrees", "I want the weather in Celsius, and never in Fahrenheit"} < set(texts)


def test_a_short_statement_is_not_ranked_lower_for_having_no_neighbours(history):
    history.fill()
    for number in range(8):
        history.say(f"we chatted at length about shopping lists and dairy prices in week {number}", group="long")
    history.say("I avoid dairy")
    assert history.find("dairy", limit=1) == ["I avoid dairy"]


def test_a_reply_is_found_by_its_question_but_not_across_conversations(history):
    history.fill()
    history.say("Which city is home now?", group="a", role="ASSISTANT")
    history.say("Oslo", group="b")
    history.say("Lisbon", group="a")
    assert set(history.find("home city", limit=2)) == {"Which city is home now?", "Lisbon"}


@pytest.mark.parametrize("others", [0, 10, 200])
def test_the_only_message_with_a_rare_word_is_first_even_if_the_assistant_said_it(history, others):
    history.fill(others)
    history.say("I would like to read something new during the holidays", group="a")
    history.say("Do you know Middlemarch ?", group="a", role="ASSISTANT")
    history.say("No but that sounds like a good idea and I thank you", group="a")
    assert history.find("Middlemarch", limit=1) == ["Do you know Middlemarch ?"]


def test_ties_between_identical_texts_are_broken_by_speaker_date_and_role(history):
    history.fill()
    history.say("went hiking", name="Ann Lee", said=from_text("2023-05-08"))
    history.say("went hiking", name="Bob", said=from_text("2023-07-01"))
    history.say("baked bread")
    history.say("baked bread", role="ASSISTANT")
    history.find("hiking")
    for query in ("Ann's hiking", "hiking in May", "hiking on 7 May, 2023", "hiking 2023-05-08", "hiking May 8th"):
        assert history.ask(query).hits[0].message["name"] == "Ann Lee", query
    for query in ("hiking in July 2023", "Bob hiking on 30 February"):
        assert history.ask(query).hits[0].message["name"] == "Bob", query
    roles = [history.ask("bread", prefer_user=prefer).hits[0].message["role"] for prefer in (True, False)]
    assert roles == ["USER", "ASSISTANT"]


def test_packed_token_scores_equal_those_computed_from_sign_vectors():
    draw = np.random.default_rng(0)
    query, *texts = (draw.normal(size=(count, 100)).astype(np.float32) for count in (30, 3, 0, 60, 60, 0))
    packed = [pack_tokens(Tokens(range(len(text)), ["word"] * len(text), text)) for text in texts]
    expected = [(np.sign(text) @ query.T).max(axis=0) / 10 if len(text) else np.zeros(30) for text in texts]
    assert match_tokens(query, packed) == pytest.approx(np.array(expected), abs=1e-4)


@pytest.fixture
def small_blocks(monkeypatch):
    for module in ("projections.words.blocks", "recall.history.index"):
        monkeypatch.setattr(f"mnemolog.{module}.BLOCK_ROWS", 8)
    monkeypatch.setattr("mnemolog.projections.words.blocks._LOOSE_ROWS", 3)
    monkeypatch.setattr("mnemolog.projections.words.blocks._PAGE_ROWS", 5)


def list_scores(history, query):
    history.find(query)
    answers = [history.ask(query, limit=100, for_prompt=mode, ongoing="a", skip_last=2) for mode in (False, True)]
    return [[(hit.message["id"], hit.score) for hit in answer.hits] for answer in answers]


@in_a_folder
@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize("seed", range(3))
def test_block_based_search_matches_row_based_search_after_random_changes(history, monkeypatch, seed):
    chance, stored, time = random.Random(seed), [], 0
    words = ["tea", "milk", "Lisbon", "cats", "why?", "bread"]
    for _ in range(12):
        for _ in range(chance.randrange(12)):
            time += chance.choice([0, 0, 1, 9])
            fields = {"group": chance.choice("abc"), "role": chance.choice(["USER", "ASSISTANT", "TOOL"])}
            stored.append(history.say(" ".join(chance.choices(words, k=2)), created=time, **fields))
        if stored and chance.random() < 0.5:
            history.write(Drop(stored.pop(chance.randrange(len(stored)))))
        if chance.random() < 0.5:
            history.restart()
        answers = list_scores(history, "tea cats")
    assert {name for _, name, _ in history.store.all_blocks[0]} == {"words", "vectors"}
    monkeypatch.undo()
    history.store.all_blocks[0].clear()
    monkeypatch.setattr("mnemolog.projections.words.blocks._LOOSE_ROWS", 1_000)
    history.restart()
    assert list_scores(history, "tea cats") == answers
    assert not history.store.all_blocks[0]


@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize("cause", ["deletion", "damage"])
def test_after_a_restart_only_the_texts_of_a_lost_block_are_tokenized_again(history, monkeypatch, cause):
    stored, split = history.fill(81), []
    history.find("filler")
    if cause == "deletion":
        history.erase(stored[20])
    else:
        for block in [block for block in history.store.all_blocks[0] if block[2].first == 16]:
            history.store.all_blocks[0][block] = history.store.all_blocks[0][block][:-9] + b"!" * 9
    history.restart()
    monkeypatch.setattr(message_table, "extract_speech", lambda row: split.append(row["number"]) or row["content"])
    hits, waiting = history.ask("number 21")
    assert (hits[0].message["id"], waiting) == ("21", 0)
    assert set(split) | {20} == {*range(16, 24), 80}
    assert history.model.texts == ["number 21"]


@pytest.mark.usefixtures("small_blocks")
def test_a_read_only_store_can_still_be_searched(history, monkeypatch):
    async def refuse(*_):
        raise Unavailable

    history.fill(30)
    monkeypatch.setattr(history.store, "put_block", refuse)
    assert history.find("number 7", limit=1) == ["filler number 7"]


@pytest.mark.parametrize("stored_first", [True, False])
def test_a_query_that_is_stored_as_a_message_is_embedded_once(history, stored_first):
    history.say("green tea")
    if stored_first:
        history.say("which tea")
    history.ask("which tea")
    if not stored_first:
        history.say("which tea")
    assert history.ask("next turn").waiting == 0
    assert history.model.texts.count("which tea") == 1


def ask_for_contexts(history, *texts):
    async def ask():
        questions = [MessageQuestion(text, for_prompt=True) for text in texts]
        return await asyncio.gather(*(history.search.find_both(ANN, question) for question in questions))

    return [[hit.message["content"] for hit in messages.hits] for _, messages in history.run(ask())]


def test_the_turns_of_a_thread_are_embedded_once(history):
    history.say("green tea")
    history.say("plan a tea party")
    ask_for_contexts(history, "plan a tea party")
    history.say("evening")
    _, of_request = ask_for_contexts(history, "evening", "plan a tea party")
    assert "green tea" in of_request
    assert history.ask("evening").waiting == 0
    assert Counter(history.model.texts) == {"green tea": 1, "plan a tea party": 1, "evening": 1}


def test_a_cached_query_is_dropped_after_an_erasure_and_not_shared_between_users(history):
    bob = ANN._replace(invoker="bob")
    history.say("green tea")
    history.say("green tea", bob)
    erased = history.say("black tea")
    history.find("which tea")
    history.run(history.search.find_messages(bob, MessageQuestion("which tea")))
    assert history.model.texts.count("which tea") == 2
    history.erase(erased)
    history.find("which tea")
    assert history.model.texts.count("which tea") == 3


def test_a_query_that_the_model_failed_on_is_tried_again(history):
    history.say("green tea")
    history.find("tea")
    history.model.away = True
    assert history.ask("which tea").waiting == 1
    history.model.away = False
    assert history.ask("which tea").waiting == 0


def test_a_query_that_an_endpoint_has_refused_is_sent_again(history, monkeypatch):
    """An endpoint has no token vectors, and a query that it rejects gets an empty vector."""
    history.say("green tea")
    history.find("tea")
    sent = []

    def refuse(texts):
        yield
        sent.extend(texts)
        return [Encoding(np.zeros(history.model.dimension, np.float32)) for _ in texts]

    monkeypatch.setattr(history.model, "encode_in_steps", refuse)
    history.ask("which tea")
    history.ask("which tea")
    assert sent == ["which tea"] * 2


def test_an_idle_cache_reads_one_checkpoint_however_many_owners_it_has(history, monkeypatch):
    monkeypatch.setattr("mnemolog.projections.owner_cache._CHECK_SECONDS", 0.01)
    owners = [ANN._replace(invoker=str(number)) for number in range(5)]
    for scope in owners:
        history.say("tea", scope)
    for scope in owners:
        history.run(history.search.advance_index(scope))
    reads = Counter()
    for name in ("page", "count", "read_checkpoint"):
        read = getattr(history.store, name)
        monkeypatch.setattr(history.store, name, lambda *a, n=name, r=read, **k: reads.update([n]) or r(*a, **k))
    history.until(lambda: reads["read_checkpoint"] >= 3)
    assert list(reads) == ["read_checkpoint"]
    assert len(history.search._messages._indexes._entries) == 5


def test_the_cache_stays_within_its_budget_and_reports_its_backlog(history):
    history.restart(cache_bytes=50_000)
    for scope in [ANN._replace(invoker=str(number)) for number in range(20)]:
        history.say("tea", scope)
        history.run(history.search.advance_index(scope))
    assert 0 < history.search.measure_cache() <= 50_000
    history.fill()
    history.model.gate.clear()
    history.ask("tea")
    assert history.search.count_backlog() == 100
    history.model.gate.set()
    history.until(lambda: not history.search.count_backlog())


def test_shutdown_stores_the_current_batch_and_starts_no_other(history, monkeypatch):
    monkeypatch.setattr("mnemolog.projections.vectors.message_indexer._LAST_SECONDS", 0)
    row_keys = history.fill()
    history.model.gate.clear()
    history.model.ungated = {f"filler number {n}" for n in range(68, 100)}
    history.ask("filler")
    history.until(lambda: len(history.model.texts) == 64)

    async def end():
        ending = asyncio.create_task(history.search.wind_down())
        for _ in range(100):  # Let the event loop run without waiting.
            await asyncio.sleep(0)
        history.model.gate.set()
        assert not ending.done()
        await ending

    history.run(end())
    assert (history.list_embedded(row_keys), len(history.model.texts)) == (row_keys[-64:], 64)


def test_a_short_text_is_not_padded_to_the_length_of_a_long_one():
    assert list(pack_batches("abcde", [10, 12, 14, 200, 205], 16)) == [["a", "b", "c"], ["d", "e"]]


def test_new_messages_do_not_wait_behind_a_long_history(history):
    bob = ANN._replace(invoker="bob")
    history.fill(640)
    history.model.gate.clear()
    history.ask("filler")
    history.until(lambda: "filler number 639" in history.model.texts)
    history.say("news of Ann")
    history.say("news of Bob", bob)
    history.ask("filler")
    asking = MessageQuestion("news")
    history.run(history.search._indexing.request(EmbeddingRequest(0, "acme", str(history.offset - 1), 1), {}))
    history.model.gate.set()
    history.find("filler")
    texts = [text for text in history.model.texts if text != "filler"]
    assert max(texts.index("news of Ann"), texts.index("news of Bob")) < 100
    assert len(texts) == len(set(texts)) == 642
    assert history.run(history.search.find_messages(bob, asking)).waiting == 0


def test_a_half_embedded_history_is_finished_without_repeating_work(history):
    stored = history.fill(700)
    history.find("filler")
    history.lose_vectors(stored[:300])
    history.restart()
    history.model.gate.clear()
    history.model.ungated = {"filler"}
    assert history.ask("filler").waiting == 300
    history.model.gate.set()
    history.find("filler")
    assert sorted(set(history.model.texts) - {"filler"}) == sorted(f"filler number {n}" for n in range(300))


def test_a_message_without_speech_is_neither_embedded_nor_counted_as_missing(history):
    history.say("green tea")
    history.say('{"temperature": 21}', role="TOOL")
    history.say("black tea")
    assert len(history.find("tea")) == 2
    assert set(history.model.texts) == {"tea", "green tea", "black tea"}


@in_an_index
def test_an_unavailable_or_lost_index_blocks_no_search_and_is_refilled(history, monkeypatch):
    async def refuse(*_):
        raise Unavailable

    history.fill(500)
    history.say("green tea")
    history.find("tea")
    with monkeypatch.context() as patch:
        patch.setattr(history.index, "compare_messages", refuse)
        hits, waiting = history.ask("tea", limit=1)
        assert (hits[0].message["content"], waiting) == ("green tea", 501)
    history.run(history.index.close())
    assert history.ask("tea").waiting == 501
    assert history.find("tea", limit=1) == ["green tea"]
    assert history.run(history.index.count_messages(ANN)) == 501


@pytest.mark.parametrize("options", [{}, {"conversation": "7"}, {"since": 100, "until": 160}, {"for_prompt": True}])
def test_index_based_search_returns_nearly_the_same_hits_as_exhaustive_search(options):
    chance = random.Random(0)
    words = [f"word{n}" for n in range(300)]
    texts = [" ".join(chance.choices(words, k=6)) if n % 4 else "word1 word2 daily" for n in range(1_200)]
    queries = ["word1 word2 word3", *(" ".join(chance.choices(words, k=3)) for _ in range(9))]
    with asyncio.Runner() as runner:
        answers = []
        for kind in ("attached", "indexed"):
            history = History(runner.run, kind)
            for number, text in enumerate(texts):
                history.say(text, group=str(number // 20))
            history.find("daily")
            answers.append([{hit.message["id"] for hit in history.ask(one, **options).hits} for one in queries])
    exact, partial = answers
    assert sum(map(len, map(set.intersection, exact, partial))) >= 0.9 * sum(map(len, exact)) > 0
