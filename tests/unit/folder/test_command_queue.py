"""Commands reach the log thread unchanged, and a large request does not block other writers until it completes."""

import asyncio
from dataclasses import replace

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.domain.aggregates.message import AddMessages
from mnemolog.domain.codec import Envelope, decode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.rules import Rules
from mnemolog.folder import command_queue
from mnemolog.folder.log_loop import LogLoop
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.sequencer import decide_batch

pytestmark = pytest.mark.unit


def make_envelope(name, tenant, messages):
    target = {"agent": "assistant", "invoker": "ann", "group": "chat"}
    command = AddMessages.model_validate({"target": target, "parts": [{"role": "USER", "content": "Hi"}] * messages})
    return Envelope(name, tenant, "client/x", slot_of_command(tenant, name, command), bytes(32), command)


def test_another_writer_is_decided_between_the_batches_of_a_large_request(tmp_path, monkeypatch):
    monkeypatch.setattr(command_queue, "_PARTS_AT_ONCE", 10)
    flood = [make_envelope(f"flood-{number}", "acme", 5) for number in range(7)]
    loop = LogLoop(FolderFiles(tmp_path), Rules())

    async def publish_both():
        other = [make_envelope("other", "globex", 1)]
        return await asyncio.gather(loop.commands.publish(flood, 60), loop.commands.publish(other, 60))

    loop.start()
    try:
        flooded, (other,) = asyncio.run(publish_both())
    finally:
        loop.stop()
    assert [result.offset for result in flooded] == [0, 1, 3, 4, 5, 6, 7]
    assert other.offset == 2
    assert all(result.outcome for result in flooded)


def test_a_command_that_is_passed_as_an_object_equals_its_stored_bytes(tmp_path, monkeypatch):
    """An audit decides again from the bytes, so the object must have everything that they have."""
    decoded = []

    def decode_both(record):
        decoded.append((record.meant, decode_command(record), decode_command(replace(record, meant=None))))
        return decoded[-1][1]

    monkeypatch.setattr(decide_batch, "decode_command", decode_both)
    with Memory(tmp_path, model="hashing") as memory:
        memory.add("Likes tea", user="ann", metadata={"sizes": (1e-7, 2**70), 7: None})
        memory.session("order", user="ann").add("paid", {"sum": 1e16})
        memory.conversation("chat", user="ann").add("user", "Hi")
        event = SessionEvent(user="bob", session="order", type="paid", body={"sum": 7})
        publisher = memory.publisher()
        publisher.publish(event)
        publisher.flush()
        memory.forget(user="ann")
    assert sum(meant is not None for meant, _, _ in decoded) >= 5
    assert [passed for _, passed, _ in decoded] == [stored for _, _, stored in decoded]
