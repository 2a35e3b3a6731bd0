"""A turn does not wait for other users' histories to be embedded, nor for the previous turn after a pause."""

import asyncio
import threading

import pytest

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.vectors.message_indexer import EmbeddingRequest
from tests.support.message_histories import ANN, History

pytestmark = pytest.mark.unit
OTHERS = [ANN._replace(invoker=name) for name in ("bob", "cy", "di")]


@pytest.fixture(params=["attached", "indexed"])
def history(request):
    with asyncio.Runner() as runner:
        yield History(runner.run, request.param)


@pytest.fixture
def quick_checks(monkeypatch):
    monkeypatch.setattr("mnemolog.projections.owner_cache._CHECK_SECONDS", 0.01)
    monkeypatch.setattr("mnemolog.projections.owner_cache._IDLE_CHECKS", 10**9)


class Fillers:
    """Makes the model embed one filler text per step, and blocks each step until `gate` is set."""

    def __init__(self, model):
        self.gate, self.order, encode = threading.Event(), [], model.encode_in_steps

        def encode_in_steps(texts):
            for text in texts:
                self.order.append(text)
                if text.startswith("filler"):
                    assert self.gate.wait(60)
                    yield
            return (yield from encode(texts))

        model.encode_in_steps = encode_in_steps


def request_vectors(history, row_keys):
    """Handle a gateway's embedding request as a Kafka worker does."""
    request = EmbeddingRequest(0, ANN.tenant, row_keys[0].rpartition("/")[2], len(row_keys))
    history.run(history.search._indexing.request(request, {}))


@pytest.mark.parametrize("length", [200, 60, 3])
def test_two_new_messages_are_embedded_before_the_next_step_of_a_larger_backlog(history, length):
    fillers = Fillers(history.model)
    for scope in OTHERS:
        request_vectors(history, history.fill(length, scope))
    history.until(lambda: fillers.order)
    request_vectors(history, [history.say("question"), history.say("answer")])
    fillers.gate.set()
    history.until(lambda: not history.search.count_backlog())
    assert fillers.order[1:3] == ["answer", "question"]
    assert len(fillers.order) == 2 + len(OTHERS) * length


def test_messages_that_a_search_waits_for_are_embedded_before_smaller_backlogs(history):
    fillers = Fillers(history.model)
    for scope in OTHERS:
        request_vectors(history, history.fill(1, scope))
    history.until(lambda: fillers.order)
    history.say("question")
    history.say("answer")

    async def search():
        return asyncio.create_task(history.search.find_messages(ANN, MessageQuestion("query")))

    searching, backlogs = history.run(search()), history.search._indexing._backlogs
    history.until(lambda: ANN in backlogs and backlogs[ANN].waiters)
    fillers.gate.set()
    history.until(searching.done)
    assert searching.result().waiting == 0
    assert fillers.order[1:4] == ["query", "answer", "question"]


@pytest.mark.usefixtures("quick_checks")
@pytest.mark.parametrize("earlier_count", [0, 1, 100])
def test_a_new_turn_is_embedded_in_the_background_before_the_next_search(history, earlier_count):
    history.fill(earlier_count)
    history.find("first query")
    turn = [history.say("a pasted contract"), history.say("looks fair")]
    unsearched = history.say("nobody has searched this person", OTHERS[0])
    history.until(lambda: history.list_embedded(turn) == turn)
    history.model.texts.clear()
    assert history.ask("second query").waiting == 0
    assert history.model.texts == ["second query"]
    assert history.list_embedded([unsearched]) == []


@pytest.mark.usefixtures("quick_checks")
def test_new_messages_are_added_to_an_existing_embedding_backlog(history):
    fillers = Fillers(history.model)
    history.fill(100)
    history.ask("query")
    history.say("news")
    history.until(lambda: history.search.count_backlog() == 101)
    fillers.gate.set()
    history.until(lambda: not history.search.count_backlog())
    assert fillers.order.count("news") == 1
