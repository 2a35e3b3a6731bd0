"""Random conditions on random JSON agree with a plain evaluator, for memories and events, on SQLite and on Redis."""

import json
import operator
import random

import pytest

from mnemolog.domain.aggregates.named_session import AddEvent, AgentEvent, EventOwner
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.queries import Filter
from mnemolog.projections import prefilter
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.projections.words.metadata import Metadata, abridge_metadata, names_any_key
from mnemolog.service.where import parse_where
from mnemolog.workers.log.sqlite.log import connect
from tests.support import sample_commands as commands
from tests.support.event_queries import open_services, read_all
from tests.support.pipeline import Pipeline
from tests.support.redis_stores import PassingRedisStore
from tests.support.store_story import story

pytestmark = pytest.mark.contract

KEYS = ("a", "b", "0", "1", "a.b", "b.0", "0.a", 'q"\\', "é")
WORDS = ("Zürich", "内部", 'say "hi"', "C:\\Users\\x", "two\nlines", "a/b", "😀", "plain")
SCALARS = (*WORDS, 0, 1, 1.0, 2.5, -3, 10**30, True, False, None, "")
ORDERS = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}


def follow(node, steps, *, is_item=False):
    """Yield what each reading of a path leads to."""
    if not steps:
        yield node
    elif isinstance(node, dict):
        for count in range(1, len(steps) + 1):
            if (key := ".".join(steps[:count])) in node:
                yield from follow(node[key], steps[count:])
    elif isinstance(node, list):
        if not is_item and steps[0].isdigit() and int(steps[0]) < len(node):
            yield from follow(node[int(steps[0])], steps[1:])
        for item in node:
            yield from follow(item, steps, is_item=True)


def unpack(node, *, is_search):
    """Yield the scalars of a list. A search also looks into objects, and into JSON that is stored as a string."""
    if isinstance(node, list) or (is_search and isinstance(node, dict)):
        for inner in node.values() if isinstance(node, dict) else node:
            yield from unpack(inner, is_search=is_search)
    else:
        yield node
        if is_search and isinstance(node, str) and node.startswith("["):
            yield from unpack(json.loads(node), is_search=True)


def classify(value):
    return float if type(value) is int else type(value)


def holds(where, document):
    ((key, test),) = where.items()
    if key in {"$and", "$or"}:
        return (all if key == "$and" else any)(holds(member, document) for member in test)
    ((how, operand),) = test.items()
    values = list(unpack(list(follow(document, key.split("."))) or [None], is_search="contains" in how))
    if "contains" in how:
        fold = str.casefold if how == "$icontains" else str
        return any(isinstance(value, str) and fold(operand) in fold(value) for value in values)
    if how in ORDERS:
        return any(classify(value) is classify(operand) and ORDERS[how](value, operand) for value in values)
    operands = operand if isinstance(operand, list) else [operand]
    is_equal = any(classify(value) is classify(one) and value == one for value in values for one in operands)
    return is_equal == (how in {"$eq", "$in"})


def make_json(rng, depth):
    kind = rng.choices(["scalar", "text", "list", "object"], [3, 1, 3, 3] if depth else [3, 1, 0, 0])[0]
    if kind == "text":
        text = rng.choice(WORDS)
        for _ in range(rng.randint(1, 3)):
            text = json.dumps([text], ensure_ascii=rng.random() < 0.7)
        return text
    if kind == "list":
        return [make_json(rng, depth - 1) for _ in range(rng.randrange(4))]
    return make_object(rng, depth - 1) if kind == "object" else rng.choice(SCALARS)


def make_object(rng, depth):
    return {key: make_json(rng, depth) for key in rng.sample(KEYS, rng.randrange(6))}


def make_where(rng, depth=2):
    if depth and rng.random() < 0.2:
        return {rng.choice(["$and", "$or"]): [make_where(rng, depth - 1) for _ in range(2)]}
    how = rng.choice(["$eq", "$eq", "$ne", "$in", "$nin", "$contains", "$icontains", *ORDERS])
    operands = dict.fromkeys(["$in", "$nin"], (rng.sample(SCALARS, 3),)) | dict.fromkeys(ORDERS, (1, 2.5, "plain"))
    operands |= {"$contains": WORDS, "$icontains": [word.upper() for word in WORDS]}
    return {".".join(rng.choices(KEYS, k=rng.choice([1, 1, 2, 2, 3]))): {how: rng.choice(operands.get(how, SCALARS))}}


def move_to_body(where):
    ((key, test),) = where.items()
    return {key: list(map(move_to_body, test))} if key.startswith("$") else {f"body.{key}": test}


@pytest.fixture(params=["sqlite", "redis"])
def store(request, tmp_path):
    if request.param == "redis":
        return PassingRedisStore()
    return SqliteStore(lambda: connect(tmp_path / "m.db", durable=False))


@pytest.fixture
def stored(store):
    """Return a pipeline, and the documents that it has stored both as metadata and as bodies."""
    rng, pipeline = random.Random(1), Pipeline(1 if isinstance(store, SqliteStore) else 4)
    documents = [make_object(rng, 3) for _ in range(40)]
    # Add small documents too, because large ones contain nearly every key and so always pass the prefilter.
    documents += [{key: rng.sample(SCALARS, 2)} for key in KEYS * 2]
    for number, document in enumerate(documents):
        pipeline.decide(commands.add_memory(str(number), metadata=document), "acme")
        event = AgentEvent(session="run", agent="bot", type=str(number), body=document)
        pipeline.decide(AddEvent(target=EventOwner(user="ann"), parts=(event,)), "acme")
    return pipeline, documents


@pytest.mark.parametrize("has_prefilter", [True, False])
@story
async def test_lists_of_memories_and_events_agree_with_a_plain_evaluator(store, stored, has_prefilter, monkeypatch):
    if not has_prefilter:
        monkeypatch.setattr(prefilter, "_list_clues", lambda *_: [])
    pipeline, documents = stored
    services, rng = await open_services(store, pipeline), random.Random(2)
    queries, selective = services.ports.queries, 0
    for _ in range(150):
        where = make_where(rng)
        expected = [str(number) for number, document in enumerate(documents) if holds(where, document)]
        row_filter = Filter(invoker="ann", where=parse_where("acme", where))

        assert [row["content"] for row in await queries.memories("acme", row_filter, 0, None)] == expected, where
        assert await queries.count_memories("acme", row_filter) == len(expected), where
        events = await read_all(services, "events.page", where=move_to_body(where), limit=100)
        assert [event["type"] for event in events] == expected, where
        selective += 0 < len(expected) < len(documents)
    assert selective > 40


@pytest.mark.parametrize("seed", range(3))
def test_the_masks_of_searches_agree_with_a_plain_evaluator(seed):
    rng = random.Random(seed)
    documents = [make_object(rng, 4) for _ in range(60)]
    texts = list(map(canonical_json.text, documents))
    metadata, abridged = Metadata(texts), list(map(abridge_metadata, texts))
    for _ in range(150):
        where = make_where(rng)
        condition, expected = parse_where("acme", where), [holds(where, document) for document in documents]
        assert metadata.match_condition(condition).tolist() == expected, where
        for (text, omitted), is_match in zip(abridged, expected, strict=True):
            if omitted and not names_any_key(condition, omitted):
                assert condition.holds(json.loads(text)) == is_match, where
