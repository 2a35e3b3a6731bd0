"""A large request from one publisher does not block other writers until it completes."""

import asyncio

import pytest

from mnemolog.domain.aggregates.message import AddMessages
from mnemolog.domain.codec import Envelope
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.rules import Rules
from mnemolog.folder import command_queue
from mnemolog.folder.log_loop import LogLoop
from mnemolog.server.data_folder import FolderFiles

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
