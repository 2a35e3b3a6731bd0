"""Actions that create a user's data."""

import json
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from langchain_core.messages import AIMessage
from langchain_core.tools import StructuredTool
from pydantic import create_model

from mnemolog import SessionEvent, TurnEvent
from mnemolog.client import Conflict, NotFound, Waiting
from mnemolog.client.importer import import_items, read_exports
from mnemolog.client.publishing import _ClientConnection
from mnemolog.domain.events import cloud_event
from tests.support.laws import adapters
from tests.support.laws.oracle import View
from tests.support.laws.story import call_tool, need
from tests.support.laws.words import Word

_SAID = View.CONTEXT | View.MESSAGES | View.STORE
_REMEMBERED = View.CONTEXT | View.LIST | View.HITS

# ---- messages --------------------------------------------------------------------------------------------------------


def said(story):
    thing = story.add_thing(chat="home")
    story.take_turn(thing, thing.text)
    story.expect.has(thing.fact, _SAID)


def stopped(story):
    thing = story.add_thing(chat="home")
    story.take_turn(thing, thing.text, lambda turn: turn.stop(thing.answer))
    story.expect.has(thing.reply, View.STORE)


def blocked(story):
    """Ask a question that is blocked by a guardrail."""
    thing = story.add_thing(chat="home")
    story.chat("home").begin_turn(thing.text, pending=True)
    story.expect.never(thing.fact, View.MODELS)


def logged(story):
    """Store messages without a turn."""
    thing = story.add_thing(chat="home")

    def request():
        chat = story.chat("home")
        chat.add("user", thing.text, idempotency_key=f"question {thing.label}")
        chat.add_many([{"role": "assistant", "text": thing.answer}], idempotency_key=f"answer {thing.label}")

    story.create(thing, request)
    story.expect.has(thing.fact, _SAID)


def published(story):
    """Publish a whole turn as one event."""
    thing = story.add_thing(chat="home")
    messages = [{"role": "user", "text": thing.text}, {"role": "assistant", "text": thing.answer}]

    def request():
        event = TurnEvent(**story.name_owner(thing), conversation="home", messages=messages)
        with story.memory.publisher() as publisher:
            publisher.outcome(publisher.publish(event, key=f"{story.user} {thing.label}"))

    story.create(thing, request)
    story.expect.has(thing.fact, _SAID)


def published_with_instructions(story):
    """Publish a turn with a system message, which only an audit may show."""
    thing = story.add_thing(chat="home")
    messages = [
        {"role": "system", "text": f"Mind {thing.tool}, and {thing.fact}."},
        {"role": "user", "text": thing.text},
        {"role": "assistant", "text": thing.answer},
    ]

    def request():
        event = TurnEvent(**story.name_owner(thing), conversation="home", messages=messages)
        story.publish(event, f"{story.user} {thing.label}")

    story.create(thing, request)
    story.expect.has(thing.fact, _SAID | View.AUDIT)
    story.expect.has(thing.tool, View.AUDIT)
    story.expect.never(thing.tool, View.MODELS | View.STORE)


def synced(story):
    """Sync a history that is managed by the application."""
    thing = story.add_thing(chat=f"synced {story.label}")
    history = [
        {"role": "user", "text": thing.text, "ref": "1"},
        {"role": "assistant", "text": thing.answer, "ref": "2"},
    ]
    story.send_twice(lambda: story.chat(thing.chat).sync(history, store=True))
    story.expect.has(thing.fact, _SAID)


# ---- learned memories ------------------------------------------------------------------------------------------------


def learned(story):
    thing = story.add_thing(chat="home")
    _teach(story, thing, thing.text)


def learned_at_length(story):
    """Learn a long memory, so that an answer quotes only a small part of it."""
    thing = story.add_thing(chat="home")
    _teach(story, thing, f"My {thing.topic} is {thing.fact} from the windy northern harbour beyond seven hills.")


def wished(story):
    thing = story.add_thing(chat="home")
    _teach(story, thing, f"Always call my {thing.topic} {thing.fact}.")
    story.expect.has(thing.fact, View.PINS)


def confided(story):
    """Tag a message with a metadata key that `learn_metadata` names, which keeps its memories apart from repeats."""
    _teach_in_private(story, "private")


def marked(story):
    """Tag a message with a metadata key that is copied to its memories by default."""
    _teach_in_private(story, "sensitive")


def _teach_in_private(story, key):
    thing = story.add_thing(chat="home")
    _teach(story, thing, thing.text, metadata={key: True})
    story.expect.may_change(story.things, View.PUBLIC)  # That reader begins here.
    story.expect.never(thing.fact, View.PUBLIC)


def _teach(story, thing, text, **options):
    story.take_turn(thing, text, **options)
    story.learn(thing.chat)
    story.expect.has(thing.fact, _SAID | _REMEMBERED)


# ---- written memories ------------------------------------------------------------------------------------------------


def replaced_by_key(story):
    """Replace a keyed memory's text, which must keep the metadata of its first version."""
    thing = story.add_thing("memory")
    place = story.name_owner(thing) | {"key": thing.topic}
    story.memory.add("Not known yet.", metadata={"tag": str(thing.tag)}, **place)
    story.create(thing, lambda: story.memory.add(thing.text, idempotency_key=f"{story.user} {thing.label}", **place))
    story.expect.has(thing.fact, _REMEMBERED | View.STORE)
    story.expect.has(thing.tag, View.LIST | View.STORE)


def written_with_used_key(story):
    """Reuse the key of an erased memory. The versions continue, so a stale `expected` cannot match."""
    need(not story.expect.is_held)
    thing = story.add_thing("memory")
    place = story.name_owner(thing) | {"key": thing.topic}
    erased = story.memory.add("Not known yet.", **place)
    story.memory.delete(erased.id)

    assert story.memory.add(thing.text, expected=0, **place).version > erased.version
    with suppress(Conflict):
        story.memory.add("A stale write.", expected=erased.version, **place)
    story.expect.has(thing.fact, _REMEMBERED | View.STORE)


def written_with_attributes(story):
    """Post a memory as a CloudEvent with a subject, which no model may see."""
    thing = story.add_thing("memory")

    def request():
        attributes = {"specversion": "1.0", "type": "memories.add.v1", "id": f"{story.user} {thing.label}"}
        data = story.name_owner(thing) | {"text": thing.text}
        _post_events(story, [attributes | {"source": "agent/form", "subject": str(thing.tool), "data": data}])

    story.create(thing, request)
    story.expect.has(thing.fact, _REMEMBERED)
    story.expect.has(thing.tool, View.STORE)
    story.expect.never(thing.tool, View.MODELS)


def written(story):
    thing = story.add_thing("memory")
    _write(story, thing, key=thing.topic)


def noted_in_chat(story):
    _write(story, story.add_thing("memory", chat="home"), conversation="home")


def shared(story):
    thing = story.add_thing("memory", is_shared=True)
    _write(story, thing, pinned=True)
    story.expect.has(thing.fact, View.PINS)


def _write(story, thing, **options):
    story.create(
        thing,
        lambda: story.memory.add(
            thing.text, **story.name_owner(thing), idempotency_key=story.user + thing.label, **options
        ),
    )
    story.expect.has(thing.fact, View.CONTEXT)


def written_for_a_year(story):
    thing = story.add_thing("memory")
    expires = datetime.now(UTC) + timedelta(days=365)
    story.me.add_many([{"text": thing.text, "expires": expires}], agent=story.agent)
    story.expect.has(thing.fact, _REMEMBERED)


def imported(story):
    thing = story.add_thing("memory")
    _import_page(story, thing, f"- {thing.text}\n")
    story.expect.has(thing.fact, _REMEMBERED)


def imported_procedure(story):
    """Import a shared page with the fact in one of its steps, and pin it so that every reader sees it."""
    thing = story.add_thing("memory", is_shared=True)
    _import_page(story, thing, f"<Steps>\n<Step>\nListen.\n</Step>\n<Step>\n{thing.text}\n</Step>\n</Steps>\n")
    story.memory.update(story.need_memory(thing).id, pinned=True)
    story.expect.has(thing.fact, View.CONTEXT | View.PINS)


def _import_page(story, thing, text):
    file = story.store.files / f"{story.agent}{thing.label}.md"
    file.write_text(text)
    story.create(thing, lambda: import_items(story.memory, read_exports([file]), **story.name_owner(thing)))


def filed_by_claude(story):
    thing = story.add_thing("memory")
    adapters.call_claude_tool(story, command="create", path=f"/memories/{thing.topic}", file_text=thing.text)
    story.expect.has(thing.fact, _REMEMBERED)


# ---- turns in which a tool pays --------------------------------------------------------------------------------------


def paid(story):
    thing = story.add_thing(chat="home")

    def respond(turn):
        turn.finish(call_tool(thing, thing.tool, to=str(thing.fact)))
        for call in turn.calls:
            turn.add_result(call, "Paid.")
        turn.finish(thing.answer)

    story.take_turn(thing, thing.text, respond)
    story.expect.has_run(thing)


def paid_by_run(story):
    thing = story.add_thing(chat="home")
    payments = []

    def ask_model(_turn):
        return thing.answer if payments else call_tool(thing, thing.tool, to=str(thing.fact))

    def pay(to):
        payments.append(to)
        return "Paid."

    story.take_turn(thing, thing.text, lambda turn: turn.run(ask_model, {str(thing.tool): pay}))
    assert len(payments) == 1
    story.expect.has_run(thing)


def waiting(story):
    """Leave a tool call waiting for approval, followed by an interim answer."""
    thing = story.add_thing(chat="home")

    def pay(to, idempotency_key):
        raise Waiting

    def respond(turn):
        with suppress(Waiting):
            turn.run(lambda _turn: call_tool(thing, thing.tool, to=str(thing.fact)), {str(thing.tool): pay})
        turn.finish(thing.answer)

    story.take_turn(thing, thing.text, respond)
    story.expect.has_run(thing)  # Prompts also show calls that await approval.


def paid_in_session(story):
    thing = story.add_thing(chat="session")
    arguments = json.dumps({"to": str(thing.fact)})
    items = [
        {"role": "user", "content": thing.text},
        {"type": "function_call", "call_id": thing.label, "name": str(thing.tool), "arguments": arguments},
        {"type": "function_call_output", "call_id": thing.label, "output": "Paid."},
        {"role": "assistant", "content": thing.answer},
    ]
    story.store.wait(adapters.open_session(story).add_items(items))
    story.expect.has_run(thing)


def paid_in_langchain(story):
    thing = story.add_thing(chat="thread")
    tool = StructuredTool.from_function(_pay, name=str(thing.tool), description="Pay.")
    call = AIMessage("", tool_calls=[{"name": tool.name, "args": {"to": str(thing.fact)}, "id": thing.label}])
    adapters.run_langchain(story, thing.text, [call, thing.answer], [tool])
    story.expect.has_run(thing)


def _pay(to: str):
    return "Paid."


# ---- events ----------------------------------------------------------------------------------------------------------


def recorded(story):
    """Add a session event as an agent."""
    _record(story, lambda session, event, key: session.add(**event, idempotency_key=key))


def recorded_with_metadata(story):
    """Add an event with a word that is only in its metadata, and must stay with it."""
    metadata = {"trace": str(Word(story.label, "tool"))}
    _record(story, lambda session, event, key: session.add(**event, metadata=metadata, idempotency_key=key))
    story.expect.has(story.things[-1].tool, View.EVENTS | View.STORE)
    story.expect.never(story.things[-1].tool, View.MODELS)


def recorded_in_batch(story):
    """Add an event atomically with a second one, which contains none of the story's words."""
    _record(story, lambda session, event, key: session.add_many([event, {"type": "done"}], idempotency_key=key))


def recorded_as_model(story):
    """Publish an event whose body is a pydantic model. The text is a field's default, which must also be stored."""
    thing = story.add_thing("event")
    body = create_model("Note", text=(str, thing.text))()

    def request():
        event = SessionEvent(**story.name_owner(thing), session=thing.topic, type="noted", body=body)
        story.publish(event, f"{story.user} {thing.label}")

    _create_event(story, thing, request)


def recorded_by_two_sources(story):
    """Post two CloudEvents with the same id. Only the second source's event contains the story's words."""
    thing = story.add_thing("event")
    contents = {"agent/shop": {"type": "opened"}, "agent/support": {"type": "noted", "body": {"text": thing.text}}}

    def request():
        attributes = {"specversion": "1.0", "type": "events.add.v1", "id": f"{story.user} {thing.label}"}
        target = story.name_owner(thing) | {"session": thing.topic}
        events = [attributes | {"source": source, "data": target | content} for source, content in contents.items()]
        _post_events(story, events)

    _create_event(story, thing, request)


def recorded_late(story):
    """Post a CloudEvent long after its `time`, which must date the event."""
    thing = story.add_thing("event")
    time = datetime(2024, 5, 16, 9, 30, tzinfo=UTC)

    def request():
        attributes = {"specversion": "1.0", "type": "events.add.v1", "id": f"{story.user} {thing.label}"}
        data = story.name_owner(thing) | {"session": thing.topic, "type": "noted", "body": {"text": thing.text}}
        _post_events(story, [attributes | {"source": "agent/offline", "time": time.isoformat(), "data": data}])

    _create_event(story, thing, request)
    (event,) = story.me.session(thing.topic).events()
    assert event.created == time < event.stored


def _post_events(story, events):
    """Post CloudEvents through the client's connection, because a publisher cannot set their source or time."""
    connection = _ClientConnection(story.memory._transport)
    connection.post(json.dumps(events).encode(), cloud_event.BATCH, wait=60, user=True)


def _record(story, append):
    thing = story.add_thing("event")

    def request():
        with suppress(NotFound):  # Retrying an erased event raises NotFound.
            session = story.me.session(thing.topic, agent=story.agent)
            append(session, {"type": "noted", "body": {"text": thing.text}}, f"{story.user} {thing.label}")

    _create_event(story, thing, request)


def _create_event(story, thing, request):
    story.create(thing, request)
    story.expect.has(thing.fact, View.EVENTS | View.STORE)
    story.expect.never(thing.fact, View.MODELS)
