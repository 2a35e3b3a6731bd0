"""Tests for conversation search, contexts and answer sources, on the real services."""

from datetime import UTC, datetime
from functools import partial

import pytest

from mnemolog.service.errors import ServiceError

pytestmark = pytest.mark.unit


@pytest.fixture
def say(call):
    def add(text, role="user", conversation="chat", user="ann", agent="assistant", **fields):
        messages = [{"role": role, "text": text, **fields}]
        return call("conversations.append", name=conversation, user=user, agent=agent, messages=messages)["items"][0]

    return add


@pytest.fixture
def find(call):
    return lambda query, **more: [
        hit["text"] for hit in call("recall.search_messages", query=query, user="ann", **more)["items"]
    ]


def test_search_covers_only_the_users_messages_with_the_given_agent(call, context, say, find):
    say("tea of ann")
    say("tea of bob", user="bob")
    say("tea with the cook", agent="cook")
    say("tea in a prompt", role="system")
    say("tea from a tool", role="tool")
    assert find("tea") == ["tea of ann"]
    assert call("memories.search", query="tea", user="ann")["items"] == []
    for operation in ("recall.search_messages", "recall.context"):
        with pytest.raises(ServiceError, match="cannot act for another"):
            call(operation, context("bob"), query="tea", user="ann")


def test_filters_are_applied_before_the_limit(say, find):
    say("tea", created="2024-05-07T23:59:59Z")
    say("coffee, rarely tea", conversation="other", created="2024-05-08T23:00:00Z")
    say("tea", created="2024-05-09T00:00:00Z")
    assert find("tea", conversation="other", limit=1) == ["coffee, rarely tea"]
    assert find("tea", since="2024-05-08", until="2024-05-08") == ["coffee, rarely tea"]
    assert find("tea", conversation="none") == []
    with pytest.raises(ServiceError):
        find("tea", since="2025-01-01", until="2024-01-01")


def test_a_context_leaves_out_the_last_messages_of_its_own_conversation(call, say):
    for number in range(12):
        say(f"tea {number}")
    found = call("recall.context", query="tea " * 40_000, user="ann", conversation="chat")
    assert [item["text"] for item in found["items"]] == ["tea 0", "tea 1"]
    nothing = {"text": "", "items": [], "tokens": 0, "missing": 0, "pinned_omitted": 0}
    assert call("recall.context", query="tea", user="bob") == nothing


def test_recorded_sources_of_an_answer_show_their_current_status(call, context, say):
    memories = [call("memories.add", text=text, user="ann") for text in ("same", "old", "retired", "erased")]
    foreign = call("memories.add", text="secret", user="bob")
    given = [{"id": one["id"], "version": 1} for one in (*memories, foreign, say("question"), say("x", user="bob"))]
    answer = say("answer", "assistant", given=given)
    call("memories.update", id=memories[1]["id"], text="new")
    call("memories.retire", id=memories[2]["id"])
    call("memories.delete", id=memories[3]["id"])
    record = call("answers.given", context("ann"), id=answer["id"])
    assert record["source"] == "recorded"
    assert [(item["status"], item["text"], item["current_text"]) for item in record["items"]] == [
        ("unchanged", "same", "same"),
        ("changed", "old", "new"),
        ("retired", "retired", "retired"),
        ("erased", None, None),
        ("erased", None, None),
        ("unchanged", "question", None),
        ("erased", None, None),
    ]
    assert call("answers.page", id=foreign["id"])["items"] == [answer]
    assert call("answers.page", context("bob"), id=foreign["id"])["items"] == []
    for operation, identifier in (("answers.page", memories[0]["id"]), ("answers.given", answer["id"])):
        with pytest.raises(ServiceError, match="there is no"):
            call(operation, context("bob"), id=identifier)
    call("conversations.delete_message", id=answer["id"])
    assert call("answers.page", id=foreign["id"])["items"] == []


def test_without_a_record_the_sources_are_reconstructed_by_searching_the_past(call, say):
    call("memories.add", text="likes tea", user="ann")
    say("hello")
    say("tea?")
    answer = say("yes", "assistant")
    say("peanuts?")
    call("memories.add", text="tea and peanuts", user="ann")
    record = call("answers.given", id=answer["id"])
    assert (record["source"], record["query"]) == ("reconstructed", "tea?")
    assert [item["text"] for item in record["items"]] == ["likes tea"]
    assert call("answers.given", id=say("no", "assistant", given=[])["id"])["source"] == "recorded"


@pytest.mark.parametrize(
    "options", [{}, {"mode": "words"}, {"mode": "meaning"}, {"where": {"odd": 1}}, {"threshold": 0.5}]
)
@pytest.mark.parametrize("later", [1, 40])
def test_historical_search_ranks_and_filters_like_current_search(call, options, later):
    texts = ["green tea", "tea with milk and honey", "a green car", "teapots of Ann", "coffee", "green tea please"]
    memories = [{"text": text, "user": "ann", "metadata": {"odd": n % 2}} for n, text in enumerate(texts)]
    added = call("memories.add_many", memories=memories)["items"]
    call("memories.retire", id=added[-1]["id"])
    search = partial(call, "memories.search", query="some green tea", user="ann", **options)
    live, then = search()["items"], datetime.now(UTC).isoformat()
    call("memories.update", id=added[0]["id"], text="water")
    call("memories.update", id=added[1]["id"], metadata={"odd": 0})
    call("memories.retire", id=added[2]["id"])
    call("memories.restore", id=added[-1]["id"])
    call("memories.add_many", memories=[{"text": f"some green tea {n}", "user": "ann"} for n in range(later)])
    past = search(as_of=then)["items"]
    assert live
    assert [hit["text"] for hit in past] == [hit["text"] for hit in live]
    by_position = search(as_of="9:0")["items"]
    assert by_position[0]["score"] == pytest.approx(search()["items"][0]["score"], abs=1e-5)
    assert [hit["score"] for hit in past] == pytest.approx([hit["score"] for hit in live], abs=1e-5)


def test_an_exact_match_ranks_first_among_equal_scores(call, say, find):
    texts = ["Mood today" + "!" * n for n in range(8)]
    call("memories.add_many", memories=[{"text": text, "user": "ann"} for text in texts])
    for text in texts:
        say(text)
    for text in texts:
        assert find(text, limit=1) == [text]
        for mode in ("both", "meaning", "words"):
            assert call("memories.search", query=text, user="ann", mode=mode, limit=1)["items"][0]["text"] == text


def test_recorded_sources_show_the_sender_and_time_of_a_message(call, context, say):
    question = say("tea?", name="Ann B.", created="2024-05-09T08:00:00Z")
    given = [{"id": row["id"], "version": 1} for row in (question, say("secret", user="bob", name="Bob"))]
    answer = say("yes", "assistant", given=given)
    items = call("answers.given", context("ann"), id=answer["id"])["items"]
    assert [(item["role"], item["name"], item["created"]) for item in items] == [
        ("user", "Ann B.", question["created"]),
        (None, None, None),
    ]
    assert question["created"].startswith("2024-05-09T08:00")


def test_an_untitled_conversation_is_listed_with_the_first_line_of_its_dialogue(call, say):
    def read_first_line():
        return call("conversations.page", user="ann")["items"][0]["first_line"]

    say("You are helpful.", "system")
    assert read_first_line() is None
    question = say("\n```python\n  print(1)\r\n```\nWhy?")
    say("tea " * 100, "assistant")
    assert read_first_line() == "print(1)"
    call("conversations.delete_message", id=question["id"])
    assert read_first_line() == "tea " * 29 + "tea…"
    say("Thanks", title="Tea")
    assert read_first_line() is None
