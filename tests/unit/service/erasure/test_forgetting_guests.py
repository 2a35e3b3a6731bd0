"""Forgetting a guest of somebody else's session also erases an event that was attributed to another speaker later."""

import pytest

from mnemolog import Memory
from tests.support import sample_commands
from tests.support.command_line import bring, facts
from tests.support.files import find_files

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("emitter", [{"type": "agent"}, {"type": "human", "id": "bob"}])
def test_guarantee_7_no_earlier_version_of_a_guests_event_remains(tmp_path, emitter):
    def say(command):
        bring(tmp_path, command)
        Memory(tmp_path, model="hashing").close()
        return facts(tmp_path)[-1].headers["ce_subject"]

    Memory(tmp_path, model="hashing").close()
    space = say(sample_commands.create_space())
    say(sample_commands.create_session(space))
    (session,) = (
        fact.headers["ce_subject"] for fact in facts(tmp_path) if "session-created" in fact.headers.get("ce_type", "")
    )
    spoken = [sample_commands.event(f"{name} was here", kind="human", by=name) for name in ("zq-guest", "zq-other")]
    say(sample_commands.append_events(space, session, *spoken))
    say(sample_commands.update_events(space, session, sample_commands.change(0, "edited", emitter=emitter)))
    assert find_files(tmp_path, b"edited")

    with Memory(tmp_path, model="hashing", tenant="acme") as memory:
        memory.forget(user="zq-guest")
    assert not find_files(tmp_path, b"zq-guest")
    assert find_files(tmp_path, b"zq-other was here")
