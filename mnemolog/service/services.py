"""`Services`, the registry of all use cases. A use case is named by its attribute path, such as "memories.add"."""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from dataclasses import replace
from functools import cache
from typing import Any, get_type_hints

from pydantic import BaseModel

from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.access.credentials import Credentials
from mnemolog.service.access.logins import Logins
from mnemolog.service.audit.use_cases import Audit
from mnemolog.service.context import Context
from mnemolog.service.conversations.use_cases import Conversations
from mnemolog.service.corrections.erasure_plans import ErasurePlans
from mnemolog.service.corrections.undo import Undos
from mnemolog.service.erasure.retention import Retention
from mnemolog.service.erasure.use_cases import Erasures
from mnemolog.service.errors import ServiceError
from mnemolog.service.health import Health
from mnemolog.service.imports.use_cases import Imports
from mnemolog.service.learning.learner import Learner
from mnemolog.service.learning.use_cases import Learning
from mnemolog.service.memories.use_cases import Memories
from mnemolog.service.models import parse_request
from mnemolog.service.people.use_cases import People
from mnemolog.service.ports import Ports, ServerPorts
from mnemolog.service.publishing import Publishing
from mnemolog.service.recall.answers import Answers
from mnemolog.service.recall.use_cases import Recall
from mnemolog.service.spaces.sessions import Sessions
from mnemolog.service.spaces.use_cases import Spaces
from mnemolog.service.turns.relayed import RelayedTurns
from mnemolog.service.turns.use_cases import Turns
from mnemolog.service.use_case import Signature, read_signature


class Services:
    """The groups of use cases. Each is annotated here, so that routes can be described without an instance."""

    memories: Memories
    conversations: Conversations
    learning: Learning
    undo: Undos
    recall: Recall
    turns: Turns
    relayed_turns: RelayedTurns
    answers: Answers
    people: People
    imports: Imports
    erasures: Erasures
    erasure_plans: ErasurePlans
    retention: Retention
    spaces: Spaces
    sessions: Sessions
    logins: Logins
    credentials: Credentials
    audit: Audit
    publishing: Publishing
    health: Health

    def __init__(self, ports: Ports, learner: Learner | None = None) -> None:
        self.ports = ports
        self.memories = Memories(ports)
        self.conversations = Conversations(ports)
        self.learning = Learning(ports, learner)
        self.undo = Undos(ports)
        self.recall = Recall(ports)
        self.turns = Turns(ports)
        self.relayed_turns = RelayedTurns(ports)
        self.answers = Answers(ports)
        self.people = People(ports)
        self.imports = Imports(ports)
        self.erasures = Erasures(ports)
        self.erasure_plans = ErasurePlans(ports)
        self.retention = Retention(ports)
        self.spaces = Spaces(ports)
        self.sessions = Sessions(ports)
        self.logins = Logins(ports)
        self._attach_server(ports)

    def with_server(self, server: ServerPorts) -> Services:
        """Return a copy with the server's ports, which enables the use cases that need a server."""
        services = copy(self)
        services._attach_server(replace(self.ports, server=server))  # noqa: SLF001 -- of this class
        return services

    def _attach_server(self, ports: Ports) -> None:
        self.credentials = Credentials(ports)
        self.audit = Audit(ports)
        self.publishing = Publishing(ports)
        self.health = Health(ports)

    def with_learner(self, learner: Learner) -> Services:
        """Return a copy that learns with another language model, such as that of one program on a folder."""
        services = copy(self)
        services.learning = Learning(self.ports, learner)
        return services

    async def call(self, ctx: Context, operation: str, arguments: Mapping[str, Any]) -> BaseModel | None:
        """Validate JSON arguments, and run a use case by name. Raises ServiceError or Unavailable."""
        request = parse_request(find_signature(operation).request, arguments)
        group, _, name = operation.partition(".")
        result: BaseModel | None = await getattr(getattr(self, group), name)(ctx, request)
        return result


@cache
def find_signature(operation: str) -> Signature:
    """Return the signature of a use case by its name. Raises ServiceError if there is none."""
    group, _, name = operation.partition(".")
    signature = read_signature(getattr(get_type_hints(Services).get(group), name, None))
    if signature is None:
        raise ServiceError(Reason.INVALID, f"this version of mnemolog has no operation {operation[:100]!r}")
    return signature
