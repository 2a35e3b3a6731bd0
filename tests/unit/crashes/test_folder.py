"""A running data folder acknowledges a write only when it is readable, and recovers from a disk error at any step."""

import asyncio
import math
import sqlite3
import threading
from contextlib import suppress
from unittest.mock import patch

import pytest

from mnemolog import Memory
from mnemolog.client import Unavailable
from mnemolog.domain.codec import encode_command, encode_outcome
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.domain.values.records import Position
from mnemolog.folder import housekeeping, log_loop
from mnemolog.folder.pending_commands import PendingCallers, PendingCommand
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.workers.log.sqlite.log import SqliteLog
from tests.support import sample_commands
from tests.support.crashes.calls import each_crash
from tests.support.files import find_files
from tests.support.system.sequencers import envelope
from tests.support.waiting import until

pytestmark = pytest.mark.unit


def test_guarantee_3_a_retry_after_a_disk_error_at_any_step_stores_the_write_once(run, data, monkeypatch):
    monkeypatch.setattr(log_loop, "_DISK_RETRY_SECONDS", 0.01)
    steps = ((SqliteLog, "append", "commit"), (SqliteStore, "apply"))

    with Memory(data, model="hashing") as memory:
        chat, texts = memory.conversation("chat", user="ann"), []

        def add_last_text():
            with suppress(Unavailable):
                return chat.add("user", texts[-1], idempotency_key=texts[-1])

        for number, crash in enumerate(each_crash(*steps, error=sqlite3.OperationalError)):
            texts.append(str(number))
            with crash:
                add_last_text()
            until(add_last_text)
            assert [(message.number, message.text) for message in chat.messages()] == list(enumerate(texts))
    assert run("audit", "verify").code == 0


def test_guarantee_5_a_write_returns_only_after_the_views_are_updated(data):
    apply, has_returned, was_early = SqliteStore.apply, threading.Event(), []

    async def apply_late(*arguments):
        was_early.append(has_returned.wait(0.3))  # This blocks the log's thread, but not the caller.
        return await apply(*arguments)

    with Memory(data, model="hashing") as memory:
        memory.add("Likes tea.", user="ann")
        with patch.object(SqliteStore, "apply", apply_late):
            memory.conversation("chat", user="ann").add("user", "Hello.")
            has_returned.set()
            until(lambda: was_early)
    assert not was_early[0]


def test_guarantee_3_two_waiting_commands_with_one_id_get_their_outcomes_in_order():
    async def run():
        loop, callers = asyncio.get_running_loop(), PendingCallers()
        record = encode_command(envelope(sample_commands.add_memory(), identifier="key"))
        commands = [PendingCommand(record, loop, None, loop.create_future()) for _ in range(2)]
        callers.add(commands)
        callers.answer(encode_outcome(Outcome("key", Accepted(()), Position(0, end))) for end in (1, 2))
        return [(await command.outcome).position.offset for command in commands]

    assert asyncio.run(run()) == [1, 2]


def test_guarantee_7_a_running_folder_empties_its_write_ahead_log_after_each_erasure(data, monkeypatch):
    monkeypatch.setattr(housekeeping, "_TIDY_SECONDS", math.inf)  # Housekeeping would also empty the log.
    with Memory(data, model="hashing") as memory:
        for _ in range(2):  # Repeat, since startup also empties the log once.
            entry = memory.add("zebrafinch", user="ann")
            assert find_files(data, b"zebrafinch")
            memory.delete(entry.id)
            until(lambda: not find_files(data, b"zebrafinch"), 0.2)
