"""Learn from conversations, and tell where a memory came from."""

from __future__ import annotations

from mnemolog.domain.aggregates.message import Conversation
from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.context import Context
from mnemolog.service.conversation_models import Message
from mnemolog.service.errors import ServiceError, not_found_error
from mnemolog.service.learner import Learner
from mnemolog.service.learning_models import Learned, LearnRequest, Origin
from mnemolog.service.memory_models import Entry, EntryId
from mnemolog.service.ownership import normalize_id
from mnemolog.service.paging import parse_cursor
from mnemolog.service.ports import Ports
from mnemolog.service.use_case import UseCases, use_case

_NOUN = "memory"
_NO_MODEL = (
    "learning needs a language model: set MNEMOLOG_EXTRACT_URL (such as http://127.0.0.1:11434/v1) and"
    " MNEMOLOG_EXTRACT_MODEL for the server or the program, or give `Memory` an extract_url and an extract_model"
)


class Learning(UseCases):
    """The use cases of learned memories. There is a `learner` only if a language model is set."""

    def __init__(self, ports: Ports, learner: Learner | None) -> None:
        super().__init__(ports)
        self.learner = learner

    @use_case()
    async def learn(self, ctx: Context, request: LearnRequest) -> Learned:
        """Have the language model read the next unread piece of a conversation."""
        talk = Conversation(agent=request.agent, invoker=ctx.principal.require_user(request.user), group=request.name)
        if self.learner is None:
            raise ServiceError(Reason.INVALID, _NO_MODEL)
        after = parse_cursor(request.after)
        return await self.learner.learn_piece(
            ctx, talk, lambda row: request.failed or "piece" not in row or row.get("unread", False), after
        )

    @use_case()
    async def origin(self, ctx: Context, request: EntryId) -> Origin:
        """Return the messages that a memory cites, what it has replaced, and what has replaced it."""
        queries = self.ports.queries
        row = await queries.memory(ctx.tenant, normalize_id(request.id, _NOUN))
        if row is None or not ctx.principal.sees(row["invoker"]):
            raise not_found_error(_NOUN)
        entry = Entry.from_row(row)
        sources = [await queries.message(ctx.tenant, cited) for cited in entry.sources]
        replaced = await self.ports.provenance.find_predecessors(ctx.tenant, row)
        successor = await queries.memory(ctx.tenant, entry.replaced_by) if entry.replaced_by else None
        self.ports.record_usage(ctx, "read", 1 + len(sources) + len(replaced), agent=entry.agent, invoker=entry.user)
        return Origin(
            memory=entry,
            model=row["learned"]["model"] if "learned" in row else None,
            sources=[Message.from_row(source) for source in sources if source],
            replaced=[Entry.from_row(old) for old in replaced],
            successor=Entry.from_row(successor) if successor else None,
        )
