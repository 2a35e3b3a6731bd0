"""Auditing one user and agent shows nothing from other streams in the same slot."""

import asyncio
from itertools import count

import pytest

from mnemolog.domain.ports.audit import AuditQuestion
from mnemolog.domain.values.ids import slot_in, slot_of
from tests.support import sample_commands as commands
from tests.support.audit.routes import audits_of
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit
LATER = "2100-01-01"


def add_owner(line, slot):
    """Add a memory and a message for Ann, using an agent that maps to `slot`. Return the audit query."""
    agents = (f"bot-{number}" for number in count())
    agent = next(agent for agent in agents if slot_of("acme", agent, "ann") == slot)
    line.say(commands.add_memory(agent=agent), commands.add_message("hello", agent=agent))
    return AuditQuestion("acme", agent=agent, invoker="ann")


def add_session(line):
    """Give Bob a session with an event. Return its space and its id."""
    space = line.say(commands.create_space("bob"))
    session = line.say(commands.create_session(space, "bob"))
    line.say(commands.append_events(space, session, user="bob"))
    return space, session


def replay_kinds(line, question):
    state = asyncio.run(audits_of(line).state(question, LATER))
    return sorted(row["kind"] for row in state["rows"])


def test_a_replay_excludes_the_tenants_credentials_and_retention_policy():
    line = Pipeline()
    line.say(commands.create_client(), commands.create_token(), commands.set_retention(message_days=5))
    question = add_owner(line, slot_of("acme"))

    assert replay_kinds(line, question) == ["memory", "message"]


def test_a_replay_excludes_other_users_sessions():
    line = Pipeline()
    space, _ = add_session(line)
    question = add_owner(line, slot_in(space))

    assert replay_kinds(line, question) == ["memory", "message"]


def test_erasing_another_users_session_changes_neither_replay_nor_history():
    line = Pipeline()
    space, session = add_session(line)
    question = add_owner(line, slot_in(space))

    async def audit():
        audits = audits_of(line)
        history = await audits.history(question)
        state = await audits.state(question, history["entries"][-1]["time"])
        return history, state["erased"]

    before = asyncio.run(audit())
    line.say(commands.delete_session(space, session, "bob"))
    line.say(commands.erase_range("session", session))

    assert asyncio.run(audit()) == before
