"""The core without HTTP: commands decided and facts projected per second, beside bare durable commits."""

from __future__ import annotations

import asyncio
import secrets
import time
import uuid
from pathlib import Path

from mnemolog.domain.aggregates.session import EventAppended
from mnemolog.domain.aggregates.session_commands import (
    AppendEvents,
    CreateSession,
    Emitter,
    InSpace,
    NewEvent,
    NewSession,
    SessionTarget,
)
from mnemolog.domain.aggregates.space import ByUser, CreateSpace, NewSpace
from mnemolog.domain.codec import Envelope, canonical_part, decode_command, encode_command
from mnemolog.domain.integrity import canonical_json, hash_chain
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.fact import SEALED
from mnemolog.domain.values.ids import slot_in
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command, dump_given
from mnemolog.projections.projector import Projector
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.log.sqlite import connect
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot

_COMMANDS = 2_000
_BATCHES = 20
_COMMITS = 200
_ROUNDS = 5
_TENANT, _USER = "bench", "u"


def core(path: Path) -> dict[str, float]:
    """Return figures per second, and their ratios to the bare commit."""
    return asyncio.run(_measure(FolderFiles(path)))


async def _measure(folder: FolderFiles) -> dict[str, float]:
    log, connection = folder.log(), folder.connection()
    store = SqliteStore(folder.connection)
    rules = Rules()
    sequencing = SequencerLoop(log, lambda: SqliteSnapshot(connection, rules), rules)
    projector = Projector(log, store)
    await sequencing.start()

    async def decided(*commands: Command) -> tuple[str, float, float]:
        """Return the last id, and the seconds for deciding and for projecting."""
        await log.append(0, [record_of(command) for command in commands])
        start = time.perf_counter()
        subject = ""
        while (transaction := await sequencing.step()) is not None:
            subject = transaction.facts[-1].headers["ce_subject"]
        middle = time.perf_counter()
        while await projector.step():
            pass
        return subject, middle - start, time.perf_counter() - middle

    space, _, _ = await decided(CreateSpace(target=ByUser(user=_USER), parts=(NewSpace(),)))
    opened = CreateSession(target=InSpace(space=space, user=_USER), parts=(NewSession(participants=[_USER]),))
    session, _, _ = await decided(opened)
    target = SessionTarget(space=space, user=_USER, session=session)
    event = NewEvent(body={"content": "hello, this is an event"}, emitter=Emitter(type="user", id=_USER))
    _, single, projected = await decided(*(AppendEvents(target=target, parts=(event,)) for _ in range(_COMMANDS)))
    _, batched, _ = await decided(*(AppendEvents(target=target, parts=(event,) * 200) for _ in range(_BATCHES)))
    await store.close()
    connection.close()
    await log.close()
    return {
        "single-event commands sequenced per second": round(_COMMANDS / single),
        "events sequenced per second, batches of 200": round(_BATCHES * 200 / batched),
        "facts projected per second": round(_COMMANDS / projected),
        "fixed work of a single-event command (read, check, spell, hash), µs": round(
            measure_format_cost(target, event), 1
        ),
        "bare durable SQLite commits per second": round(1e3 * _COMMITS / sum(bare_commits(folder.path / "bare.db"))),
    }


def measure_format_cost(target: SessionTarget, event: NewEvent) -> float:
    """Return the µs per command that the format itself costs, without state, decisions and log.

    That is: decode and check the command, encode its part and the fact's value, and compute salt, digest, commitment,
    link and chain.
    """
    record = record_of(AppendEvents(target=target, parts=(event,)))
    sealed = [f"{name} of some length" for name in SEALED]
    took = []
    for _ in range(_ROUNDS):
        start = time.perf_counter()
        for _ in range(_COMMANDS):
            envelope = decode_command(record)
            salted = hash_chain.salt(envelope.secret, "bench/session/019a9bd4-5c80-8a2f-9e41-6f0c2b7d8e13@0")
            digest = hash_chain.digest(salted, canonical_part(envelope.command.parts[0]))
            payload = EventAppended(body=event.body, type=event.type, emitter=dump_given(event.emitter), tokens=5)
            value = canonical_json.dumps({"salt": salted.hex(), "digest": digest.hex(), "body": dump_given(payload)})
            hash_chain.extend(salted, hash_chain.link(sealed, hash_chain.commitment(value)))
        took.append((time.perf_counter() - start) / _COMMANDS * 1e6)
    return min(took)


def record_of(command: Command) -> CommandRecord:
    """Return a command as a client of the benchmark sends it."""
    identifier = str(uuid.uuid4())
    slot = slot_of_command(_TENANT, identifier, command)
    if slot is None:
        slot = slot_in(identifier)
    return encode_command(Envelope(identifier, _TENANT, "bench", slot, secrets.token_bytes(32), command))


def bare_commits(path: Path) -> list[float]:
    """Return the sorted times in milliseconds of small durable commits, which are the lower limit on this disk."""
    database = connect(path, durable=True)
    database.execute("CREATE TABLE IF NOT EXISTS bare (value BLOB)")
    durations_ms = []
    for _ in range(_COMMITS):
        start = time.perf_counter()
        database.execute("INSERT INTO bare VALUES (?)", (b"x" * 700,))
        durations_ms.append((time.perf_counter() - start) * 1e3)
    database.close()
    return sorted(durations_ms)


def resident(pid: int, field: str = "VmRSS") -> float:
    """Return the resident memory of a process in MiB; 0 if the system does not provide it."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text("utf-8").splitlines()
    except OSError:
        return 0
    return round(sum(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024)
