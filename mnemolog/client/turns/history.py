"""Build requests for programs that keep their own history, and sort stored messages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from mnemolog.client import models, recall
from mnemolog.client.decoding import decode
from mnemolog.client.models import Json, Message
from mnemolog.client.requests import ClientRequest, make_request, set_key
from mnemolog.domain.chat.transcript import Link, order_by_turn

MAX_SYNC_MESSAGES = 1_000
_SYNC_FIELDS = ("ref", "was_stored", "is_new")


@dataclass(frozen=True, slots=True)
class HeldState:
    """The result of `Conversation.sync` for one message.

    - `state` is "stored", "unknown" (never stored), "abandoned" (on a discarded branch) or "gone" (undone or erased).
      Never send "gone" messages to a model.
    - `id` is the stored message's id, if any.

    A new reply is also marked "gone" if its turn was removed, or if it repeats recalled text that has been undone. You
    can safely send "abandoned" messages to a model. If your history contains the `ref` of an abandoned message, `sync`
    restores that branch of the conversation.
    """

    ref: str | None
    state: Literal["stored", "abandoned", "gone", "unknown"]
    id: str | None


def sync(messages: Sequence[Any], **arguments: Any) -> ClientRequest[list[HeldState]]:
    """Compare a program's own history with its conversation. Raises Invalid."""
    return make_request("turns.sync", _parse_states, messages=[*map(_prepare_for_sync, messages)], **arguments)


def append(
    messages: Sequence[Mapping[str, Any]],
    texts: Mapping[str, str | None] | None,
    *,
    question: str | None = None,
    idempotency_key: str | None = None,
    **address: Any,
) -> ClientRequest[models.Page[Message]]:
    """Store all messages of an agent run at once. If `texts` is given, replies are checked as in a turn.

    The replies are linked to `question`, which makes it visible if it was pending. Raises NotFound if it was erased.
    """
    arguments = {"messages": recall.prepare_messages(messages, None), "texts": texts, "question": question, **address}
    return set_key(make_request("conversations.append", models.page(models.message), **arguments), idempotency_key)


def order_messages(messages: Sequence[Message]) -> list[Message]:
    """Sort messages from oldest to newest, placing each reply after its question."""
    in_storing_order = sorted(messages, key=lambda message: message.number)
    return order_by_turn(in_storing_order, lambda item: Link(item.id, item.number, item.role, item.question))


def _prepare_for_sync(message: Any) -> Any:
    """Prepare a message for `sync`, keeping `ref`, `was_stored` and `is_new` out of its metadata."""
    own = {name: message[name] for name in _SYNC_FIELDS if name in message} if isinstance(message, Mapping) else {}
    rest = {name: value for name, value in message.items() if name not in own} if own else message
    (prepared,) = recall.prepare_messages([rest], None)
    return {**prepared, **own} if own else prepared


def _parse_states(body: Json) -> list[HeldState]:
    return [decode(HeldState, item) for item in body["items"]]
