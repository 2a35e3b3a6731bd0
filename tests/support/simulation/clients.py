"""Simulated clients that send random and repeated commands about existing, deleted or unknown items."""

from __future__ import annotations

import json
import random
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from mnemolog.domain.aggregates.maintenance import ExecuteStrategy, ExpireRecord, Hide
from mnemolog.domain.aggregates.memory import MemoryAdded
from mnemolog.domain.aggregates.message import AddMessages, MessageAdded, message_of
from mnemolog.domain.aggregates.session import SessionCreated
from mnemolog.domain.aggregates.session_commands import EventChange
from mnemolog.domain.aggregates.space import SpaceCreated
from mnemolog.domain.aggregates.undo import Undo, mark_abandonment
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.erasure.ranges import EraseRange
from mnemolog.domain.events.cloud_event import read_data
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.ids import command_id, proposal_id
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import kind_of, own_id
from mnemolog.domain.values.times import to_text
from mnemolog.workers.retention.eraser import ACTOR
from tests.support import sample_commands
from tests.support.simulation import learning
from tests.support.turns import call_tool

TENANTS = ("acme", "acme/client", "bolt")
NOBODY = "01990000-0000-8000-8000-000000000000"
NOON = 1_795_003_200_000_000
STRATEGIES: list[list[dict[str, Any]]] = [
    [],
    [{"type": "soft_delete", "trigger": {"eventCount": 6}}],
    [{"type": "soft_delete", "trigger": {"idle": 1}}],
    [{"type": "extract_memories", "trigger": {"tokenCount": 8}, "opts": {"softDelete": False}}],
    [
        {"type": "extract_memories", "trigger": {"eventCount": 2}},
        {"type": "soft_delete", "trigger": {"ttl": 1}},
    ],
]
KINDS = (
    *("add_memory", "update_memory", "update_memory", "delete_memory") * 2,
    *("add_message", "add_message", "delete_message"),
    *("question", "question", "reply", "reply", "reply", "put"),
    *("create_space", "update_space", "delete_space"),
    *("create_session", "create_session", "update_session", "update_session", "delete_session"),
    *("append", "append", "append", "batch", "change", "change", "delete_event"),
    *("policy", "client", "revoke"),
    *("erase_event", "erase_session", "erase_space"),
    *("erase_owner", "gone", "expire", "timer", "timer", "extracted", "hide"),
    "poison",
)
TALKING_KINDS = (
    *("question", "reply", "reply", "reply", "withdraw") * 3,
    *("add_memory", "add_memory", "delete_memory", "delete_message", "erase_owner"),
)
"""Commands for a single user and a slow agent. If they were spread over all owners, replies would rarely be late."""
EVENT_KINDS = (
    *("add_event",) * 5,
    *("change", "change", "delete_event", "expire_event", "update_session", "delete_session", "gone"),
)
"""The commands that agents send to named sessions."""


@dataclass
class Said:
    """A sent command, with its slot and its log record."""

    slot: int
    record: CommandRecord
    command: Command | None


@dataclass
class Clients:
    """All clients in one simulation. They learn ids and tokens from facts, as real clients do from responses."""

    dice: random.Random
    opening: list[str] = field(
        default_factory=lambda: ["create_space", "create_session", "batch", "add_memory", "question"]
    )
    may_be_late: bool = False
    """Whether agents cite sources and reply after undos. It is off by default, to keep other tests' seeds stable."""
    may_edit: bool = True
    event_share: float = 0
    """The fraction of commands that are drawn from `EVENT_KINDS`."""
    said: list[Said] = field(default_factory=list)
    ids: dict[str, list[tuple[str, str]]] = field(default_factory=lambda: defaultdict(list))
    spaces: dict[str, str] = field(default_factory=dict)
    users: dict[str, str] = field(default_factory=dict)
    tokens: dict[tuple[str, int], list[int]] = field(default_factory=lambda: defaultdict(list))
    questions: list[tuple[str, dict[str, str], str]] = field(default_factory=list)
    """The tenant, conversation and name of each question. The name is either its event id or its subject."""
    owned: dict[tuple[str, str, str], list[str]] = field(default_factory=lambda: defaultdict(list))
    """The ids of the memories and messages of each tenant, agent and user."""

    def __post_init__(self):
        self.learners = learning.Learners(self.dice)
        self.learning = self.dice.choice([0, 0.1, 0.7])  # the fraction of learning commands in this run
        self.opening += ["learning"] * int(10 * self.learning)
        self.talking = self.dice.choice([0, 0, 0.9]) if self.may_be_late else 0

    def learn(self, fact: Fact) -> None:
        """Record the ids in a fact."""
        self.learners.note(fact)
        match fact.payload:
            case MemoryAdded(agent=agent, invoker=user):
                self.owned[fact.tenant, agent, user].append(fact.subject)
                self.ids["memory"].append((fact.tenant, own_id(fact.stream)))
            case MessageAdded(agent=agent, invoker=user, group=group, role=role):
                self.ids["message"].append((fact.tenant, message_of(fact.subject)))
                self.owned[fact.tenant, agent, user].append(message_of(fact.subject))
                if role == "USER":
                    chat = {"agent": agent, "user": user, "conversation": group}
                    self.questions.append((fact.tenant, chat, fact.subject))
            case SpaceCreated(user=user):
                self.ids["space"].append((fact.tenant, own_id(fact.stream)))
                self.users[own_id(fact.stream)] = user
            case SessionCreated(space=space):
                self.ids["session"].append((fact.tenant, own_id(fact.stream)))
                self.spaces[own_id(fact.stream)] = space
            case _ if kind_of(fact.stream) == "session" and fact.subject.startswith("event/"):
                self.tokens[own_id(fact.stream), int(fact.subject.removeprefix("event/"))].append(fact.time)
            case _:
                pass

    def speak(self) -> list[Said]:
        """Send a new command, a retry, a duplicate, or several competing commands."""
        roll = self.dice.random()
        if self.said and roll < 0.12:
            return [self._again(self.dice.choice(self.said[-30:]))]
        new = self._new()
        if roll < 0.18:
            return [new, new]
        if roll < 0.24 and new.command is not None:
            return [new, *(self._rival(new) for _ in range(self.dice.randint(1, 3)))]
        return [new]

    def demand(self) -> Said:
        """Set a retention policy that expires everything in a category."""
        days = {self.dice.choice(["memory_days", "message_days"]): 0}
        return self._sent(self._envelope(sample_commands.set_retention(**days), self.dice.choice(TENANTS), self._id()))

    def _again(self, old: Said) -> Said:
        """Reuse a command's id for an exact duplicate, a retry with a new secret, or a different request."""
        roll = self.dice.random()
        if roll < 0.4 or old.command is None:
            return self._sent(old)
        if roll < 0.8:
            return self._sent(self._envelope(old.command, old.record.headers["tenant"], old.record.headers["ce_id"]))
        tenant, command = self._command()
        return self._sent(self._envelope(command, tenant, old.record.headers["ce_id"])) if command else self._sent(old)

    def _rival(self, first: Said) -> Said:
        """Send the same command under a new id, as a competing client would."""
        assert first.command is not None
        return self._sent(self._envelope(first.command, first.record.headers["tenant"], self._id()))

    def _new(self) -> Said:
        tenant, command = self._command()
        if command is None:
            headers = {"ce_id": self._id(), "tenant": tenant, "actor": "client/x", "ce_type": "memory.add-memory.v1"}
            if self.dice.random() < 0.3:
                del headers["ce_id"]
            return self._sent(
                Said(3, CommandRecord("3", headers, self.dice.choice([None, b"", b"{", b"[]", b"\xff"])), None)
            )

        key = self._id()
        if isinstance(command, AddMessages) and command.parts[0].role == "USER":
            names = {"agent": command.target.agent, "user": command.target.invoker}
            self.questions.append((tenant, names | {"conversation": command.target.group}, key))
        return self._sent(self._envelope(command, tenant, command_id(tenant, "client/x", key)))

    def _sent(self, said: Said) -> Said:
        self.said.append(said)
        return said

    def _id(self) -> str:
        return f"{self.dice.getrandbits(64):016x}"

    def _envelope(self, command: Command, tenant: str, identifier: str) -> Said:
        proposed = isinstance(command, EraseRange | ExpireRecord | ExecuteStrategy | Hide)
        actor = ACTOR if proposed else "client/x"
        slot = slot_of_command(tenant, identifier, command) or 0
        record = encode_command(Envelope(identifier, tenant, actor, slot, self.dice.randbytes(32), command))
        return Said(slot, record, command)

    # ---- what is said ------------------------------------------------------------------------------------------------

    def _pick(self, kind: str) -> tuple[str, str]:
        """Pick an item of a kind, usually a recent one. Sometimes pick none, or use another tenant."""
        known = self.ids[kind]
        if not known or self.dice.random() < 0.03:
            return self.dice.choice(TENANTS), NOBODY
        tenant, identifier = self.dice.choice(known[-4:] if self.dice.random() < 0.8 else known)
        return (self.dice.choice(TENANTS) if self.dice.random() < 0.05 else tenant), identifier

    def _session(self) -> tuple[str, str, str, str]:
        tenant, session = self._pick("session")
        space = self.spaces.get(session, NOBODY)
        return tenant, space, session, self.users.get(space, "u1")

    def _command(self) -> tuple[str, Command | None]:  # noqa: C901, PLR0911, PLR0912, PLR0915 -- a table of commands
        dice = self.dice
        tenant = dice.choice(TENANTS)
        owner = {"agent": dice.choice(["bot", "cat"]), "invoker": dice.choice(["ann", "bob", "é'\x00"])}
        text = f"text {dice.randint(0, 5)} " * dice.randint(1, 3)
        key = dice.choice([None, None, "k1", "k2"])
        kinds = ["learning"] if dice.random() < self.learning else KINDS
        if self.may_be_late and dice.random() < self.talking:
            kinds, tenant, owner = TALKING_KINDS, TENANTS[0], {"agent": "bot", "invoker": "bob"}
        if self.event_share and dice.random() < self.event_share:
            kinds = EVENT_KINDS
        kind = self.opening.pop(0) if self.opening else dice.choice(kinds)
        match kind:
            case "learning":
                return learning.TENANT, self.learners.make_command(text)
            case "add_memory":
                return tenant, sample_commands.add_memory(text, metadata=dice.choice([None, {"n": text}]), **owner)
            case "update_memory":
                tenant, memory = self._pick("memory")
                fields: dict[str, Any] = dice.choice(
                    [{"content": text}, {"metadata": {"n": 1}}, {"content": text, "metadata": None}]
                )
                return tenant, sample_commands.update_memory(memory, **fields)
            case "delete_memory":
                tenant, memory = self._pick("memory")
                return tenant, sample_commands.delete_memory(memory)
            case "add_message":
                return tenant, sample_commands.add_message(text, group=dice.choice(["g1", "g2"]), **owner)
            case "question" | "reply" | "put":
                return self._make_event(kind, tenant, {"agent": owner["agent"], "user": owner["invoker"]}, text)
            case "withdraw":
                return self._withdraw_question()
            case "delete_message":
                tenant, message = self._pick("message")
                return tenant, sample_commands.delete_message(message)
            case "create_space":
                return tenant, sample_commands.create_space(
                    dice.choice(["u1", "u2"]), description=text, deduplication_key=key
                )
            case "update_space" | "delete_space" | "create_session" | "erase_space":
                tenant, space = self._pick("space")
                user = self.users.get(space, "u1") if dice.random() < 0.95 else "u3"
                if kind == "create_session":
                    fields = {"lifecycle_strategies": dice.choice(STRATEGIES)}
                    return tenant, sample_commands.create_session(
                        space, user, deduplication_key=key, description=text, **fields
                    )
                if kind == "erase_space":
                    return tenant, sample_commands.erase_range(dice.choice(["space", "contents", "contents"]), space)
                return tenant, (
                    sample_commands.delete_space(space, user)
                    if kind == "delete_space"
                    else sample_commands.update_space(space, user, description=dice.choice([None, text]))
                )
            case "update_session":
                tenant, space, session, user = self._session()
                version = dice.choice([None, 1, 2, 3])
                if dice.random() < 0.2 and (strategies := dice.choice(STRATEGIES)):
                    change: dict[str, Any] = {"lifecycle_strategies": strategies}
                    return tenant, sample_commands.update_session(space, session, version, user, **change)
                return tenant, sample_commands.update_session(
                    space, session, version, user, metadata={"n": dice.randint(0, 9)}
                )
            case "delete_session":
                tenant, space, session, user = self._session()
                return tenant, sample_commands.delete_session(space, session, user)
            case "append" | "batch":
                tenant, space, session, user = self._session()
                events = [sample_commands.event(text) for _ in range(1 if kind == "append" else dice.randint(2, 5))]
                return tenant, sample_commands.append_events(space, session, *events, user=user)
            case "add_event":
                data = {"user": dice.choice(["ann", "u1"]), "session": key or "k1", "type": "step", "body": {"n": text}}
                return TENANTS[0], read_data("events.add.v1", data | {"expected": dice.choice([None, None, 0, 1, 2])})
            case "expire_event":
                tenant, session = self._pick("session")
                cutoff = NOON + dice.randint(0, 400_000)
                return tenant, sample_commands.expire("session", session, cutoff, sequence=dice.randint(0, 2))
            case "change":
                tenant, space, session, user = self._session()
                numbers = dice.sample(range(6), dice.randint(1, 3))
                changes = [self._change(session, number, text) for number in numbers]
                return tenant, sample_commands.update_events(space, session, *changes, user=user)
            case "delete_event":
                tenant, space, session, user = self._session()
                return tenant, sample_commands.delete_event(space, session, dice.randint(0, 5), user)
            case "policy":
                return tenant, sample_commands.set_retention(memory_days=dice.choice([None, 0, 7]))
            case "client":
                return tenant, sample_commands.create_client(dice.choice(["policy", "sb"]))
            case "revoke":
                return tenant, sample_commands.revoke_client(dice.choice(["policy", "sb"]))
            case "erase_event":
                tenant, session = self._pick("session")
                return tenant, sample_commands.erase_range("session", session, f"event/{dice.randint(0, 5)}")
            case "erase_session":
                tenant, session = self._pick("session")
                return tenant, sample_commands.erase_range("session", session)
            case "erase_owner":
                return tenant, sample_commands.erase_owner(**owner)
            case "gone" | "expire" | "timer" | "extracted" | "hide":
                return self._forgetting(kind)
            case _:
                return tenant, None

    def _make_event(self, kind: str, tenant: str, owner: dict[str, str], text: str) -> tuple[str, Command]:
        """Make an event that an agent publishes without waiting. A reply may name an erased or later question."""
        dice = self.dice
        if kind == "put":
            fields = {"text": text, "key": dice.choice(["k1", "k2"]), "expected": dice.choice([None, 0, 1, 2])}
            return tenant, read_data("memories.add.v1", owner | fields)

        chat = owner | {"conversation": dice.choice(["g1", "g2"])}
        replies = [call_tool("c1"), {"role": "tool", "content": text}, {"role": "assistant", "content": text}]
        if kind == "question" or not self.questions:
            messages = [{"role": "user", "content": text}, *replies[: dice.randint(0, 3)]]
            data = chat | {"messages": messages} | self._recall(tenant, chat)
            return tenant, read_data("conversations.add.v1", data)

        recent = self.questions[-4 if self.may_be_late else -8 :]
        tenant, own_chat, question = dice.choice(recent if dice.random() < 0.7 else self.questions)
        data = (own_chat if dice.random() < 0.9 else chat) | {"question": question}
        data |= self._recall(tenant, data)
        return tenant, read_data("conversations.add.v1", data | {"messages": replies[dice.randint(0, 2) :]})

    def _recall(self, tenant: str, chat: dict[str, Any]) -> dict[str, Any]:
        """Return the `given` list of a stale context, which may include items that have since been erased."""
        if not self.may_be_late:
            return {}

        known = self.owned[tenant, chat["agent"], chat["user"]]
        items = self.dice.sample(known, min(len(known), self.dice.randint(0, 4)))
        return {"given": [{"id": identifier, "version": 1} for identifier in items]}

    def _withdraw_question(self) -> tuple[str, Command]:
        """Undo or edit a question whose reply may still be in progress, or reverse such an undo."""
        dice = self.dice
        stored = [question for question in self.questions if question[2].startswith("message/")]
        tenant, chat, subject = dice.choice(stored[-3:] or [(TENANTS[0], {"agent": "bot", "user": "ann"}, NOBODY)])

        undo = proposal_id(self._id())
        if self.may_edit and dice.random() < 0.5:
            undo = mark_abandonment(undo)
        target = {"agent": chat["agent"], "invoker": chat["user"], "undo": undo}
        return tenant, Undo(target=target, parts=[{"message": message_of(subject), "withdrawn": dice.random() < 0.8}])

    def _forgetting(self, kind: str) -> tuple[str, Command]:
        """Make a command from an operator, the retention worker or an extracting agent."""
        dice = self.dice
        sort: Any = dice.choice(["memory", "message"])
        match kind:
            case "gone":
                sort = dice.choice(["memory", "message", "session", "space"])
                tenant, chosen = self._pick(sort)
                return tenant, sample_commands.erase(sort, chosen)
            case "expire":
                tenant, chosen = self._pick(sort)
                return tenant, sample_commands.expire(sort, chosen, NOON + dice.randint(0, 400_000))
            case "hide":
                place: Any = dice.choice(["session", "space"])
                entry = dice.choice([None, f"event/{dice.randint(0, 5)}"]) if place == "session" else None
                tenant, chosen = self._pick(place)
                return tenant, sample_commands.hide(place, chosen, entry)
            case "timer":
                tenant, session = self._pick("session")
                return tenant, sample_commands.execute(
                    session, dice.choice(["soft_delete", "extract_memories"]), 2 * NOON
                )
            case _:
                tenant, space, session, user = self._session()
                return tenant, sample_commands.complete_extraction(space, session, user)

    def _change(self, session: str, number: int, text: str) -> EventChange:
        known = self.tokens.get((session, number))
        token = self.dice.choice([None, known[-1], known[-1], self.dice.choice(known)]) if known else None
        fields = {"type": "note"} if self.dice.random() < 0.3 else {}
        return sample_commands.change(
            number, text, **fields | ({} if token is None else {"created_at": to_text(token)})
        )


def request_of(record: CommandRecord) -> str:
    """Return a command's payload without its generated secret."""
    try:
        value = json.loads(record.value or b"")
        return json.dumps([record.headers.get("ce_type"), value["target"], value["parts"]], sort_keys=True)
    except (ValueError, KeyError, TypeError):
        return repr(record.value)
