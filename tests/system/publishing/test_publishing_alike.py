"""One script produces the same facts on a folder, HTTP and Kafka, except for ids, secrets, times and `source`."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from mnemolog import Memory, MemoryEvent, SessionEvent, TurnEvent
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.producers import Publisher, Receipt
from mnemolog.server.data_folder import FolderFiles
from tests.support.brokers import Kafka
from tests.support.publishing import InSession, InSpace
from tests.support.sdk.servers import Embedded
from tests.support.system.deciding import Deciding
from tests.support.system.routers import forward

pytestmark = pytest.mark.system
WAIT = 120.0
USER = "local"
_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z")
_HASH = re.compile(r"[0-9a-f]{64}")
_UNLIKE = {"source", "ce_time"}
_UNLIKE_FIELDS = {"fingerprint", "created", "delayed"}
"""Fields that may differ: fingerprints are salted, and the inbox adds the others if the machine is slow."""


class Script:
    """An agent's sequence of commands. `commands` lists their ids in order."""

    def __init__(self, agent: Publisher, route: Callable[[], None] = lambda: None) -> None:
        self.agent = agent
        self._route = route
        self.commands: list[str] = []
        self.told: list[str] = []

    def done(self, receipt: Receipt) -> Outcome:
        """Wait for an outcome."""
        self.agent.flush()
        self._route()
        outcome = self.agent.outcome(receipt, WAIT)
        self.commands.append(receipt.command)
        kind = "accepted" if isinstance(outcome.result, Accepted) else str(outcome.result.reason)
        repeated = isinstance(outcome.result, Accepted) and outcome.result.repeated
        self.told.append(kind + " again" * repeated)
        return outcome

    def made(self, receipt: Receipt) -> str:
        """Wait for acceptance and return the id of the created item."""
        result = self.done(receipt).result
        assert isinstance(result, Accepted), result
        return result.facts[0].subject

    def run(self) -> None:
        """Publish every kind of command."""
        agent, done = self.agent, self.done
        space = self.made(agent.create_space(user=USER, description="Über uns", deduplication_key="K1"))
        done(agent.create_space(user=USER, deduplication_key="K1"))
        done(agent.update_space(user=USER, space_id=space, description=None, llm_model_name="m"))
        where: InSpace = {"user": USER, "space_id": space}
        session = self.made(agent.create_session(**where, participant="ann", metadata={"b": 1, "a": None}))
        inside: InSession = {**where, "session_id": session}
        done(agent.update_session(**inside, version=0, description="d"))
        done(agent.update_session(**inside, version=7, description="stale"))
        said = [{"body": {"content": f"☕ {n}", "n": n}, "emitter": {"type": "user", "id": "ann"}} for n in range(3)]
        written = done(agent.append_events(**inside, events=said, key="said"))
        done(agent.append_events(**inside, events=said, key="said"))
        assert isinstance(written.result, Accepted)
        seen = written.result.facts[0].time
        change = {"sequence_id": 0, "body": {"content": "tea"}, "created_at": seen}
        done(agent.update_events(**inside, changes=[change]))
        done(agent.update_events(**inside, changes=[change]))
        done(agent.delete_event(**inside, sequence=1))
        done(agent.complete_extraction(**inside))
        done(agent.publish([SessionEvent(user=USER, session="order", type=kind) for kind in ("paid", "sent")]))
        owner = {"agent": "bot", "user": "user-é"}
        memory = self.made(agent.publish(MemoryEvent(**owner, text="likes tea", metadata={"z": [1.5, {}]})))
        done(agent.update_memory(memory_id=memory, content="likes green tea", metadata=None))
        question, answer = {"role": "user", "text": "hello"}, {"role": "assistant", "text": "hello, Ann"}
        message = self.made(agent.publish(TurnEvent(**owner, conversation="g", messages=[question])))
        done(agent.publish(TurnEvent(**owner, conversation="g", messages=[question, answer])))
        done(agent.delete_message(message_id=message.removeprefix("message/")))
        done(agent.delete_memory(memory_id=memory))
        done(agent.set_retention(memory_days=30, message_days=None))
        done(agent.delete_session(**inside))
        done(agent.delete_space(user=USER, space_id=space))


def normalize_facts(facts: Sequence[FactRecord], commands: Sequence[str]) -> list[str]:
    """Return the script's facts in command order, with ids numbered sequentially and times and hashes masked."""
    place = {command: number for number, command in reversed(list(enumerate(commands)))}
    erased = {fact.key for fact in facts if fact.value is None}  # Kafka compacts these later
    ours = [f for f in facts if f.key not in erased and f.headers.get("command") in place]
    ours.sort(key=lambda fact: (place[fact.headers["command"]], int(fact.headers["index"])))
    numbers: dict[str, int] = {}

    def numbered(match: re.Match[str]) -> str:
        return f"#{numbers.setdefault(match[0], len(numbers))}"

    texts = []
    for fact in ours:
        headers = {name: text for name, text in fact.headers.items() if name not in _UNLIKE}
        value = json.loads(fact.value or b"")
        if isinstance(body := value.get("body"), dict):
            value["body"] = {name: body[name] for name in body.keys() - _UNLIKE_FIELDS}
        text = json.dumps([fact.key, sorted(headers.items()), value], ensure_ascii=False, sort_keys=True)
        texts.append(_HASH.sub("hash", _TIME.sub("time", _UUID.sub(numbered, text))))
    return texts


@pytest.fixture(scope="module")
def over_http(
    tmp_path_factory: pytest.TempPathFactory, exported_models: Path
) -> Iterator[tuple[Script, list[FactRecord]]]:
    """Run the script against the embedded server, and return it with the stored facts."""
    base = tmp_path_factory.mktemp("alike")
    with Embedded(base, exported_models).serve("--no-auth", model="hashing") as server:
        with Publisher(server.url) as agent:
            script = Script(agent)
            script.run()
        data = Path(server._where[1])
        yield script, asyncio.run(_facts(FolderFiles(data)))


@pytest.fixture
def on_folder(tmp_path: Path) -> tuple[Script, list[FactRecord]]:
    """Run the script through `Memory.publisher()`, and return it with the stored facts."""
    with Memory(tmp_path / "folder", model="hashing", actor="anonymous") as memory:
        script = Script(memory.publisher())
        script.run()
        return script, asyncio.run(_facts(FolderFiles(tmp_path / "folder")))


async def _facts(folder: FolderFiles) -> list[FactRecord]:
    log = folder.log()
    try:
        return [record for record in await log.facts(0, 0, 10_000) if record.key != CONTROL_KEY]
    finally:
        await log.close()


@pytest.mark.parametrize("inbox", [False, None], ids=["direct", "default"])
def test_same_script_produces_the_same_facts_on_every_transport(
    over_http: tuple[Script, list[FactRecord]],
    on_folder: tuple[Script, list[FactRecord]],
    kafka: Kafka,
    tmp_path: Path,
    inbox: bool | None,
) -> None:
    """Compares all headers, bodies and outcomes, including erasures, rejections and retries."""
    here, here_facts = over_http
    cluster = replace(kafka.topics(), poll=0.02, fetch_wait=20)
    options = {"tenant": "local", "actor": "anonymous", "topic_prefix": cluster.prefix, "inbox": inbox}
    with Deciding(cluster, tmp_path) as deciding:
        with Publisher(cluster.servers, **options) as agent:
            there = Script(agent, route=lambda: asyncio.run(forward(cluster)) if inbox is None else None)
            there.run()
        there_facts = deciding.facts()
    assert here.told == there.told
    assert {"accepted", "accepted again", "key-taken", "version-mismatch", "stale-event"} <= set(here.told)
    one, other = normalize_facts(here_facts, here.commands), normalize_facts(there_facts, there.commands)
    assert len(one) > 10
    for mine, theirs in zip(one, other, strict=True):
        assert mine == theirs

    local, local_facts = on_folder
    assert local.told == there.told
    assert normalize_facts(local_facts, local.commands) == other
