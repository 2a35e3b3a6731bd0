"""Check the laws of `tests/support/laws` for each pair of features. tests/selection.py selects the cases."""

import inspect
import pkgutil
from functools import partial, wraps

import pytest

from mnemolog import client, integrations
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
from tests.support import qdrants
from tests.support.laws import adapters
from tests.support.laws.batches import BATCHES, judge_batch
from tests.support.laws.engine import Engine
from tests.support.laws.examples import EXAMPLES
from tests.support.laws.learner import serve_learner
from tests.support.laws.limits import LIMITS, find_limit
from tests.support.laws.oracle import Law
from tests.support.laws.readers import READERS
from tests.support.laws.rows import OPERATIONS, ROWS, WORLD
from tests.support.laws.steps import parse_story
from tests.support.laws.stores import SETTINGS as STORE_SETTINGS
from tests.support.laws.stores import FolderStore, ServerStore
from tests.support.laws.stories import SETTINGS, STATES, list_pairs, make_story
from tests.support.laws.words import Word
from tests.support.redis_servers import RedisServer
from tests.support.sdk.servers import Distributed

pytestmark = [pytest.mark.simulation, pytest.mark.timeout(900)]

PUBLIC_CALLS = [
    (kind, name)
    for kind in (client.Memory, client.Conversation, client.Session, client.Turn)
    for name, _ in inspect.getmembers(kind, inspect.isfunction)
    if not name.startswith("_")
]
"""Only the sync client is listed, because the async client sends the same requests."""
EXCUSED_CALLS = {
    "Memory": "answers changes conversations count export get get_message history iterate origin people"
    " preview_retention receipt retention sum_events sweep wait_indexed wait_visible",
    "Conversation": "context",
    "Session": "",
    "Turn": "describe_tools mark_cache resume",
}
"""Calls that need no example, because they store nothing. The stories run `sweep` through their store instead."""


@pytest.fixture(scope="module")
def learner_url():
    with serve_learner() as url:
        yield url


@pytest.fixture(scope="module")
def engine(learner_url):
    return Engine(partial(FolderStore, learner_url))


@pytest.fixture(scope="module")
def memory(tmp_path_factory):
    with client.Memory(tmp_path_factory.mktemp("batches") / "data", model="hashing") as memory:
        yield memory


@pytest.fixture(scope="module")
def called(engine):
    """Run the examples, and return the public calls that they made."""
    calls = set()

    def record(kind, name):
        method = getattr(kind, name)

        @wraps(method)
        def call(*arguments, **keywords):
            calls.add((kind, name))
            return method(*arguments, **keywords)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for kind, name in PUBLIC_CALLS:
            patch.setattr(kind, name, record(kind, name))
        engine.play(map(parse_story, EXAMPLES.values()))
    return calls


def require_no_breach(breaches):
    """Fail on any violation that is not a known limitation. `python -m tests.support.laws STORY` reruns one."""
    if report := "\n".join(str(breach) for breach in breaches if not find_limit(breach)):
        pytest.fail(report, pytrace=False)


# ---- the laws --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", EXAMPLES)
def test_each_example_story_violates_no_invariant(engine, called, name):
    steps = parse_story(EXAMPLES[name])
    assert steps in engine.outcomes, "a step had nothing to work on"
    require_no_breach(breach for end in range(len(steps)) for breach in engine.outcomes[steps[: end + 1]].breaches)


@pytest.mark.parametrize("state", STATES, ids=lambda state: state.replace("@", " "))  # xdist uses @ to mark groups
@pytest.mark.parametrize("setting", SETTINGS)
def test_pairs_of_a_state(engine, setting, state):
    has_bystanders = state in {"b=learned", "b=recorded"}  # They take time, so each operation meets them only twice.
    stories = list_pairs([state], OPERATIONS, setting)
    require_no_breach(engine.play(stories, replays_all=False, has_bystanders=has_bystanders))


@pytest.mark.parametrize("event", WORLD)
@pytest.mark.parametrize("setting", SETTINGS)
def test_pairs_of_an_event(engine, setting, event):
    require_no_breach(engine.play(list_pairs(STATES, [event], setting), replays_all=False, has_bystanders=False))


def test_recalled_statements_are_removed_with_their_messages(learner_url, exported_models, monkeypatch):
    """With a real embedding model, users' statements about themselves are also recalled for unrelated requests."""
    monkeypatch.setenv("MNEMOLOG_MODELS", str(exported_models))
    engine = Engine(partial(FolderStore, learner_url, DEFAULT_MODEL))
    removals = ["ask to forget", "correct", "retire", "delete question", "erase word", "undo chat", "edit"]

    require_no_breach(engine.play(list_pairs(["b=learned"], removals)))
    assert Word("a", "fact") in engine.outcomes[parse_story("a=said")].shown["statements"]


@pytest.mark.parametrize("block", range(4))
def test_random_stories(engine, pytestconfig, block):
    first_seed = pytestconfig.getoption("--nightly") * 1_000 + block * 50
    breaches = engine.play(map(make_story, range(first_seed, first_seed + 50)))
    by_kind = {(breach.steps[-1].row, breach.verb): breach for breach in breaches if not find_limit(breach)}
    require_no_breach(map(engine.shrink, by_kind.values()))


@pytest.mark.parametrize("name", BATCHES)
def test_a_batch_equals_its_items_and_a_refused_one_changes_nothing(memory, pytestconfig, name):
    first_seed = pytestconfig.getoption("--nightly") or 0
    seeds = range(first_seed, first_seed + 6)
    assert not [fault for seed in seeds for fault in judge_batch(memory, BATCHES[name], seed)], Law.BATCH.value


def test_on_kafka(kafka, learner_url, exported_models, tmp_path, request):
    """Run the examples that need no store-wide events on the distributed runtime, over HTTP."""
    redis = RedisServer()
    request.addfinalizer(redis.remove)
    runtime = Distributed(tmp_path, exported_models, kafka, {"redis": redis.url, "qdrant": qdrants.named()})
    settings = {name: str(value) for name, value in STORE_SETTINGS.items()}
    stories = [steps for steps in map(parse_story, EXAMPLES.values()) if not any(step.row in WORLD for step in steps)]

    with runtime.serve("--no-auth", model="hashing", extract_url=learner_url, extract_model="m", **settings) as server:
        require_no_breach(Engine(partial(ServerStore, server)).play(stories))
        with client.Memory(server.url) as memory:
            assert not [fault for batch in BATCHES.values() for fault in judge_batch(memory, batch, 0)]


# ---- the test itself -------------------------------------------------------------------------------------------------


def test_every_public_write_method_is_covered_by_an_example(called):
    missing = [(kind, name) for kind, name in PUBLIC_CALLS if (kind, name) not in called]
    assert not [f"{kind.__name__}.{name}" for kind, name in missing if name not in EXCUSED_CALLS[kind.__name__].split()]


def test_every_action_has_an_example():
    assert {step.row for story in EXAMPLES.values() for step in parse_story(story)} == ROWS.keys()


def test_every_adapter_is_covered_and_every_reader_returns_data(engine, called):
    names = [module.name for module in pkgutil.iter_modules(integrations.__path__) if not module.name.startswith("_")]
    assert not [name for name in names if f"mnemolog.integrations.{name} " not in inspect.getsource(adapters)]

    showing = {reader for outcome in engine.outcomes.values() for reader, words in outcome.shown.items() if words}
    assert READERS.keys() - showing == {"statements"}  # This reader is covered by a separate test.


def test_every_known_limitation_is_still_reproducible(engine):
    """An obsolete known limitation could mask a new bug."""
    breaches = engine.play(parse_story(limit.example) for limit in LIMITS)
    require_no_breach(breaches)
    assert not [limit.reason for limit in LIMITS if not any(map(limit.covers, breaches))]


def plan_for_all_agents(memory, *, plan=client.Memory.plan_erasure, agent, **selection):
    return plan(memory, **selection)


def forget_by_prefix(memory, *, forget=client.Memory.forget, user):
    for person in memory.people(prefix=user):
        forget(memory, user=person.user)


@pytest.mark.parametrize(
    ("law", "story", "method", "fault"),
    [
        (Law.EFFECT, "a=written; b=delete memory@a", "delete", client.Memory.retire),
        (Law.REVERSE, "a=written; b=retire and restore@a", "restore", client.Memory.history),
        (Law.AGREE, "a=written", "search", lambda *_, **__: []),
        (Law.AGREE, "a=written", "replay", lambda *_, **__: client.Replay([], [], [], [], [])),
        (Law.COPY, "a=written; b=move", "import_person", lambda *_, **__: None),
        (Law.REPEAT, "a=written", "add", lambda memory, text, user, **_: memory.add_many([{"text": text}], user=user)),
        (Law.APART, "a=said; b=erase word@a", "plan_erasure", plan_for_all_agents),
        (Law.APART, "a=recorded; b=forget user", "forget", forget_by_prefix),
    ],
)
def test_injected_fault_is_detected(learner_url, monkeypatch, law, story, method, fault):
    monkeypatch.setattr(client.Memory, method, fault)
    breaches = Engine(partial(FolderStore, learner_url)).play([parse_story(story)])
    assert law in {breach.law for breach in breaches if not find_limit(breach)}


@pytest.mark.parametrize(
    ("fault", "report"),
    [
        (lambda send, person, items: send(person, items[::-1]), "one by one"),
        (lambda send, person, items: send(person, [item | {"agent": "guide"} for item in items]), "one by one"),
        (lambda send, person, items: [send(person, [item]) for item in items], "has changed something"),
    ],
)
def test_injected_fault_in_a_batch_is_detected(memory, fault, report):
    batch = BATCHES["Session.add_many"]
    assert report in str(list(judge_batch(memory, batch._replace(send=partial(fault, batch.send)), 0)))
