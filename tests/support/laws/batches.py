"""Check `Law.BATCH` on every call that takes a list of items.

One new user receives random items as a batch, and another receives them one by one. Both must end with the same data.
The items are drawn from few keys, agents and sequence ids, so that they often meet within a batch. An atomic call is
first sent with a bad item in each place. Those refusals must leave nothing behind, not even a gap in the numbers.
"""

from __future__ import annotations

import json
import random
import re
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import NamedTuple

from mnemolog import SessionEvent, TurnEvent
from mnemolog.client import Conflict, Invalid, MnemologError, NotFound, TooLarge
from mnemolog.client.publishing import _ClientConnection
from mnemolog.domain.events import cloud_event
from mnemolog.domain.values.outcomes import Rejected

_AGENTS = "guide", "clerk"
_PAST = "2024-05-16T09:30:00Z", "2023-01-02T03:04:05Z"
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Refused(Exception):
    """Raised if the sequencer rejects a published command."""


class Person:
    """A new user of a store. `space` holds the arguments that name their session in a memory space."""

    def __init__(self, memory) -> None:
        self.user = f"batch-{uuid.uuid4().hex}"
        self.memory = memory.for_user(self.user)
        self.tenant = memory
        self.space: dict[str, str] = {}

    def publish(self, send: Callable):
        with self.tenant.publisher() as publisher:
            result = publisher.outcome(send(publisher)).result
        if isinstance(result, Rejected):
            raise Refused(result)
        return result

    def read(self) -> list[str]:
        """Return the user's data as lines. Ids are numbered as they appear, and the times of this run are left out."""
        export = self.memory.export()
        for name in ("memories", "messages"):  # Each agent's data is stored in its own order.
            export[name].sort(key=lambda row: row["agent"])
        chats = [self.memory.conversation("home", agent=agent).messages(withdrawn=True) for agent in _AGENTS]
        export["chats"] = [(message.id, message.number, message.question) for chat in chats for message in chat]
        for message in export["messages"]:
            message.pop("command", None)  # A batch is one command.
        export["counts"] = self.memory.count_events(by="type"), self.memory.count_events(by="agent")

        numbers: dict[str, int] = {}
        text = json.dumps(export, indent=1, sort_keys=True).replace(self.user, "user")
        text = _ID.sub(lambda found: f"id {numbers.setdefault(found[0], len(numbers))}", text)
        return re.sub(rf'"{datetime.now(UTC).year}-[\dT:.-]+Z"', '"now"', text).splitlines()


class Batch(NamedTuple):
    """A call that takes a list. `bad` has items that it must refuse, and is empty unless the call is atomic."""

    send: Callable[[Person, list[dict]], object]
    draw: Callable[[random.Random], dict]
    bad: Sequence[dict] = ()
    send_one: Callable[[Person, dict], object] | None = None
    prepare: Callable[[Person], object] = lambda _: None
    distinct: str = ""
    """A field in which the items of one batch must differ."""


def judge_batch(memory, batch: Batch, seed: int) -> Iterator[str]:
    """Yield the violations of a random batch."""
    dice = random.Random(seed)
    items = [batch.draw(dice) for _ in range(dice.randint(3, 7))]
    if batch.distinct:
        items = list({item[batch.distinct]: item for item in items}.values())
    together, apart = Person(memory), Person(memory)
    batch.prepare(together)
    batch.prepare(apart)

    before = together.read()
    for place in range(len(items) + 1) if batch.bad else ():
        spoiled = [*items[:place], batch.bad[(seed + place) % len(batch.bad)], *items[place:]]
        with suppress(Refused, Conflict, Invalid, NotFound, TooLarge):
            batch.send(together, spoiled)
            yield f"accepts {spoiled}"[:1_000]
    if together.read() != before:
        yield f"a refused batch with {items} has changed something"

    try:
        batch.send(together, items)
    except (Refused, MnemologError) as error:
        yield f"refuses {items}: {error}"
        return
    for item in items:
        batch.send_one(apart, item) if batch.send_one else batch.send(apart, [item])
    if (found := together.read()) != (expected := apart.read()):
        first = next(place for place, (a, b) in enumerate(zip(found, expected, strict=False)) if a != b)
        yield f"{items} gives {found[first:][:3]} as a batch, but {expected[first:][:3]} one by one"


def _draw_text(dice: random.Random) -> str:
    return f"My {dice.choice(['cat', 'boat'])} is {dice.choice(['Tom', 'Mia', 'Rex'])}."


def _draw_some(dice: random.Random, **choices: Sequence) -> dict:
    """Return about half of the optional fields."""
    return {name: dice.choice(values) for name, values in choices.items() if dice.random() < 0.5}


# ---- memories and messages -------------------------------------------------------------------------------------------


def _draw_memory(dice):
    optional = _draw_some(
        dice,
        key=["cat", "boat"],
        metadata=[{}, {"a": 1}, {"b": 2}],
        pinned=[True, False],
        created=_PAST,
        expires=["2099-01-01T00:00:00Z"],
        conversation=["home"],
    )
    return {"text": _draw_text(dice), "agent": dice.choice(_AGENTS), **optional}


def _draw_message(dice):
    optional = _draw_some(dice, name=["Ann"], title=["Cats", "Boats"], metadata=[{"a": 1}], created=_PAST)
    return {"role": dice.choice(["user", "assistant"]), "text": _draw_text(dice), **optional}


def _open_chat(person):
    return person.memory.conversation("home", agent=_AGENTS[0])


def _publish_replies(person, replies):
    event = TurnEvent(user=person.user, agent=_AGENTS[0], conversation="home", question=person.user, messages=replies)
    person.publish(lambda publisher: publisher.publish(event))


def _publish_question(person):
    event = TurnEvent(
        user=person.user, agent=_AGENTS[0], conversation="home", messages=[{"role": "user", "text": "Hi"}]
    )
    person.publish(lambda publisher: publisher.publish(event, key=person.user))


# ---- events ----------------------------------------------------------------------------------------------------------


def _draw_event(dice):
    optional = _draw_some(dice, agent=_AGENTS, body=[{}, {"n": 1}, {"n": 2}], created=_PAST)
    return {"type": dice.choice(["opened", "noted"]), **optional}


def _add_event(person, event):
    fields = dict(event)
    person.memory.session("shop", agent=fields.pop("agent", "assistant")).add(**fields)


def _publish_events(person, events):
    data = {"user": person.user, "session": "shop", "events": events}
    person.publish(lambda publisher: publisher.publish("events.add-many.v1", data))


def _publish_event_list(person, events):
    listed = [SessionEvent(user=person.user, **{"session": "shop", **event}) for event in events]
    person.publish(lambda publisher: publisher.publish(listed))


def _post_events(person, events):
    """Post a batch of CloudEvents through the client's connection."""
    attributes = {"specversion": "1.0", "type": "events.add.v1", "source": "agent/shop"}
    target = {"user": person.user, "session": "shop"}
    body = [attributes | {"id": uuid.uuid4().hex, "data": target | event} for event in events]
    _ClientConnection(person.tenant._transport).post(json.dumps(body).encode(), cloud_event.BATCH, wait=60, user=True)


def _draw_space_event(dice):
    emitter = {"type": "agent", "id": dice.choice(_AGENTS)}
    return {"type": dice.choice(["message", "status"]), "body": {"content": _draw_text(dice)}, "emitter": emitter}


def _draw_change(dice):
    name, value = dice.choice(list(_draw_space_event(dice).items()))
    return {"sequence_id": dice.randrange(4), name: value}


def _create_session(person):
    """Create a session in a space, with five events."""
    space = person.publish(lambda publisher: publisher.create_space(user=person.user)).facts[-1].subject
    place = {"user": person.user, "space_id": space}
    created = person.publish(lambda publisher: publisher.create_session(**place, participant=person.user))
    person.space = place | {"session_id": created.facts[-1].subject}
    _append_events(person, [_draw_space_event(random.Random(seed)) for seed in range(5)])


def _append_events(person, events):
    person.publish(lambda publisher: publisher.append_events(**person.space, events=events))


def _update_events(person, changes):
    person.publish(lambda publisher: publisher.update_events(**person.space, changes=changes))


_BAD_EVENTS = {"type": ""}, {"type": "noted", "body": {"text": "x" * 2**20}}, {"type": "noted", "created": "never"}
BATCHES = {
    "Memory.add_many": Batch(
        lambda person, memories: person.memory.add_many(memories),
        _draw_memory,
        send_one=lambda person, memory: person.memory.add(**memory),
    ),
    "Conversation.add_many": Batch(
        lambda person, messages: _open_chat(person).add_many(messages),
        _draw_message,
        [{"role": "nobody", "text": "Hi"}, {"role": "user", "text": "Hi", "created": "never"}],
        lambda person, message: _open_chat(person).add(**message),
    ),
    "TurnEvent": Batch(
        _publish_replies,
        lambda dice: {"role": "assistant", "text": _draw_text(dice), **_draw_some(dice, metadata=[{"a": 1}])},
        [{"role": "nobody", "text": "Hi"}],
        prepare=_publish_question,
    ),
    "Session.add_many": Batch(
        lambda person, events: person.memory.session("shop").add_many(events), _draw_event, _BAD_EVENTS, _add_event
    ),
    "events.add-many.v1": Batch(_publish_events, _draw_event, _BAD_EVENTS, _add_event),
    "list of SessionEvents": Batch(_publish_event_list, _draw_event, [{"type": "noted", "session": "bar"}], _add_event),
    "batch of CloudEvents": Batch(_post_events, _draw_event, send_one=_add_event),
    "Publisher.append_events": Batch(_append_events, _draw_space_event, [{"body": "text"}], prepare=_create_session),
    "Publisher.update_events": Batch(
        _update_events,
        _draw_change,
        [{"sequence_id": 9, "type": "status"}, {"sequence_id": 4, "type": "status", "created_at": _PAST[0]}],
        prepare=_create_session,
        distinct="sequence_id",
    ),
}
"""Every call that takes a list of items."""
