"""The extraction worker on a real folder, with a fake model: findings are stored exactly once despite failures."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from unittest.mock import ANY

import pytest

from mnemolog.domain.codec import Envelope
from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.extraction import backoff
from tests.support import models, sample_commands
from tests.support.learning_story import FACTS, Story
from tests.support.waiting import until

pytestmark = pytest.mark.unit
LONG = " ".join(f"word{n}" for n in range(2_000))


@pytest.fixture
def story(tmp_path: Path) -> Iterator[Story]:
    with models.serving() as model:
        made = Story(tmp_path, model)
        yield made
        made.core.stop()


def test_a_session_under_legal_hold_stays_due_and_is_extracted_only_once(story: Story) -> None:
    """Completing the extraction would hide the session. After the hold, it completes without another model call."""

    async def run() -> None:
        hold = await story.say(sample_commands.hold_person("p1", slot_of("acme")))
        space, _ = await story.session(agentId="planner")
        story.model.says = FACTS
        assert await story.worker.learn_due([0]) == 0
        assert (await story.due(space), len(await story.texts())) == (1, 2)
        rows = await story.queries.memories("acme", Filter(), 0, None)
        await story.say(sample_commands.close_person(hold))
        for tries in story.worker._tries.values():
            tries.backoff = type(tries.backoff)()
        assert await story.worker.learn_due([0]) == 1
        assert await story.queries.memories("acme", Filter(), 0, None) == rows
        assert (await story.due(space), len(story.model.asked)) == (0, 1)

    asyncio.run(run())


def test_findings_are_stored_with_their_source_events(story: Story) -> None:

    async def told() -> None:
        space, session = await story.session()
        story.model.says = FACTS
        assert await story.worker.learn_due([0]) == 1
        rows = await story.queries.memories("acme", Filter(agent="planner", invoker="p1"), 0, None)
        assert [(row["content"], json.loads(row["metadata"] or "")) for row in rows] == [
            (text, {"source": "chat", "space": space, "session": session, "events": events}) for text, events in FACTS
        ]
        ((headers, body),) = story.model.asked
        assert (headers["authorization"], body["model"]) == ("Bearer secret", "large")
        assert "Note food only." in body["messages"][0]["content"]
        assert [json.loads(line) for line in body["messages"][-1]["content"].splitlines()] == [
            {"event": 0, "by": "user", "name": "p1", "text": "I like tea."},
            {"event": 1, "by": "user", "name": "p1", "date": ANY, "text": "In Oslo."},
        ]
        assert (await story.due(space), await story.worker.learn_due([0]), len(story.model.asked)) == (0, 0, 1)
        assert await story.queries.session("acme", space, session) is not None

    asyncio.run(told())


def test_a_long_session_is_read_in_pieces(story: Story) -> None:

    async def told() -> None:
        space, session = await story.session(softDelete=None)
        await story.say(
            sample_commands.append_events(space, session, sample_commands.event(LONG), sample_commands.event(LONG))
        )

        def tea(handler: BaseHTTPRequestHandler) -> None:
            shown = json.loads(story.model.asked[-1][1]["messages"][-1]["content"].splitlines()[0])["event"]
            models.said(handler, json.dumps({"memories": [{"text": "Ann likes tea.", "events": [shown]}]}))

        story.model.says = tea
        assert await story.worker.learn_due([0]) == 1
        assert await story.texts() == ["Ann likes tea."]
        assert max(map(len, story.model.questions)) <= 6_000
        shown = [json.loads(line)["text"] for piece in story.model.questions for line in piece.splitlines()]
        assert "".join(shown) == "I like tea.In Oslo." + 2 * LONG
        assert await story.queries.session("acme", space, session) is None

    asyncio.run(told())


def babbles(content: object) -> models.Reply:
    """Return a reply with unexpected content."""
    return lambda handler: models.said(handler, content)


def drips(handler: BaseHTTPRequestHandler) -> None:
    """Send an endless response, one byte at a time."""
    handler.send_response(200)
    handler.end_headers()
    while True:
        handler.wfile.write(b" ")
        handler.wfile.flush()
        time.sleep(0.05)


WRONG: dict[str, models.Reply] = {
    "fails": lambda handler: models.written(handler, 500, b"{}"),
    "leads elsewhere": lambda handler: models.written(handler, 307, b"", location="/v1/chat/completions"),
    "hangs up": lambda handler: handler.connection.close(),
    "drips": drips,
    "floods": lambda handler: models.said(handler, "x" * (1 << 20)),
    "speaks otherwise": lambda handler: models.written(handler, 200, b'{"choices": []}'),
    "says nothing": babbles(None),
    "chats": babbles("Sure! Ann seems nice."),
    "does not end": babbles('{"memories": [{"text": "Ann likes tea.", "events": [0]}, {"te'),
}


@pytest.mark.parametrize("how", WRONG)
def test_a_failing_model_causes_no_loss_or_duplicates(story: Story, how: str) -> None:
    """The session's backoff outlasts the next poll, and a later attempt extracts everything."""

    async def told() -> None:
        space, _ = await story.session()
        story.model.says = WRONG[how]
        assert await story.worker.learn_due([0]) == 0
        asked = len(story.model.asked)
        assert await story.worker.learn_due([0]) == 0
        assert len(story.model.asked) == asked <= 3
        assert (await story.texts(), await story.due(space)) == ([], 1)
        story.model.says = FACTS
        assert await story.new_worker().learn_due([0]) == 1
        assert await story.texts() == [text for text, _ in FACTS]

    asyncio.run(told())


@pytest.mark.parametrize("after", [1, 2, 3])
def test_an_interrupted_attempt_is_replaced_by_the_next(story: Story, after: int) -> None:
    """The model returns different and fewer findings the second time."""

    async def told() -> None:
        await story.session()
        story.model.says = [*FACTS, ("Ann loves Oslo.", [1])]
        left = after

        async def dies(envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
            nonlocal left
            left -= 1
            if left < 0:
                raise Unavailable("killed")  # noqa: EM101 -- never shown
            return await story.core.commands.propose(envelopes)

        assert await story.new_worker(dies).learn_due([0]) == 0
        assert len(await story.texts()) == after
        story.model.says = [("Ann drinks tea in Oslo.", [0, 1])]
        assert await story.new_worker().learn_due([0]) == 1
        assert await story.texts() == ["Ann drinks tea in Oslo."]

    asyncio.run(told())


def test_only_one_of_two_concurrent_workers_stores_its_findings(story: Story) -> None:

    async def told() -> None:
        await story.session()
        answers = [FACTS, [("Ann drinks tea.", [0]), ("Ann is from Oslo.", [1]), ("Ann loves Oslo.", [1])]]

        def one_each(handler: BaseHTTPRequestHandler) -> None:
            mine = answers[len(story.model.asked) % 2]
            until(lambda: len(story.model.asked) >= 2, 0.01)
            models.said(handler, json.dumps({"memories": [{"text": text, "events": of} for text, of in mine]}))

        story.model.says = one_each
        assert sorted(await asyncio.gather(story.worker.learn_due([0]), story.new_worker().learn_due([0]))) == [
            0,
            1,
        ]
        assert await story.texts() in [[text for text, _ in answer] for answer in answers]

    asyncio.run(told())


def test_nothing_is_stored_for_a_session_that_is_deleted_during_extraction(story: Story) -> None:

    async def told() -> None:
        space, session = await story.session()
        loop = asyncio.get_running_loop()
        story.model.says = FACTS
        story.model.before = lambda: asyncio.run_coroutine_threadsafe(
            story.say(sample_commands.delete_session(space, session)), loop
        ).result()  # type: ignore[assignment] # nobody reads it
        assert await story.worker.learn_due([0]) == 0
        assert await story.texts() == []

    asyncio.run(told())


@pytest.mark.parametrize("when", ["the model answers", "memories are written"])
@pytest.mark.parametrize("what", ["appended", "changed"])
def test_events_that_the_model_has_not_seen_are_never_hidden(story, when, what):
    async def run():
        space, session = await story.session(softDelete=True)
        late = [
            sample_commands.append_events(space, session, sample_commands.event("I hate peanuts."))
            if what == "appended"
            else sample_commands.update_events(space, session, sample_commands.change(1, "I hate peanuts."))
        ]

        async def propose(envelopes):
            if late:
                await story.say(late.pop())
            return await story.core.commands.propose(envelopes)

        loop, worker = asyncio.get_running_loop(), story.new_worker(propose)
        story.model.reset()
        if when == "the model answers":
            story.model.once(lambda: asyncio.run_coroutine_threadsafe(story.say(late.pop()), loop).result())
        assert [await worker.learn_due([0]) for _ in range(2)] == [0, 1]
        assert await story.texts() == ["Noted: I like tea.", "Noted: I hate peanuts."]
        assert ("tea" in story.model.questions[1]) == (what == "changed")

    asyncio.run(run())


@pytest.mark.parametrize(("how", "attempts"), [("chats", 3), ("hangs up", 5)])
def test_attempts_are_limited_and_no_piece_is_sent_twice(story, monkeypatch, how, attempts):
    monkeypatch.setattr(backoff, "_FIRST_BACKOFF_SECONDS", 0)

    async def run():
        space, session = await story.session(softDelete=True)
        await story.say(sample_commands.append_events(space, session, sample_commands.event("z" * 5_850)))
        story.model.says = lambda one: WRONG[how](one) if "zz" in str(one.body) else models.take_notes(one)
        assert not any([await story.worker.learn_due([0]) for _ in range(9)])
        assert sum("tea" in question for question in story.model.questions) == 1
        assert sum("zz" in question for question in story.model.questions) == attempts
        assert (await story.texts(), await story.due(space)) == (["Noted: I like tea."], 1)

    asyncio.run(run())


def test_sessions_share_the_daily_token_limit_and_store_a_sentence_once(story):
    async def run():
        spaces = [(await story.session())[0] for _ in range(3)]
        story.model.says = FACTS
        assert await story.new_worker(tokens=2 * models.TOKENS).learn_due([0]) == 2
        assert await story.new_worker(tokens=2 * models.TOKENS).learn_due([0]) == 0
        assert (len(story.model.asked), await story.texts()) == (2, [text for text, _ in FACTS])
        assert sum([await story.due(space) for space in spaces]) == 1

    asyncio.run(run())
