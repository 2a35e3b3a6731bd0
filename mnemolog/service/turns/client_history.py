"""Keep a stored conversation in sync with a client's own history.

A *ref* is the client's own id for a message, and a *place* is the message's index in the history. A *sync marker*
records that a ref was stored, and outlives the message (`domain/chat/refs.py`). Each message is in one of four states:

- "stored": it matches a live stored message.
- "unknown": it was never stored.
- "abandoned": an edit has withdrawn it, and it may come back.
- "gone": it was withdrawn for another reason, or only its marker remains because it was erased or has expired.
  An unknown reply in a gone turn is also gone, because it may repeat that turn's messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Self

from mnemolog.domain.chat.refs import REF, SyncMarker, get_ref
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.chat.steps import extract_calls
from mnemolog.domain.chat.transcript import order_rows
from mnemolog.domain.ports.queries import Filter, MessageRow
from mnemolog.domain.values.ids import make_id, proposal_id
from mnemolog.domain.values.outcomes import Reason
from mnemolog.service.context import Context
from mnemolog.service.conversations.late_echoes import withdraw_late_echo
from mnemolog.service.conversations.models import Message
from mnemolog.service.conversations.writing import store_messages
from mnemolog.service.corrections.abandoning import abandon, is_abandoned, reinstate
from mnemolog.service.errors import ServiceError
from mnemolog.service.paging import iterate_rows, measure_row
from mnemolog.service.ports import Ports
from mnemolog.service.turns import pairs
from mnemolog.service.turns.matching import find_erased_edits, find_fork, is_ref_match, list_left_behind, match_messages
from mnemolog.service.turns.models import HeldMessage, HeldState, State
from mnemolog.service.turns.sync_markers import HistoryMarkers

_SPARE_MESSAGES, _ROWS_FOR_A_MESSAGE = 20, 10
"""Read limits for each end of a conversation.

These are the number of extra messages beyond twice the history's length, and the number of rows per message.
"""
_END_BYTES = 16 << 20  # the maximum to read from each end


class ClientHistory:
    """A program's history, compared with its stored conversation. Create instances with `compare`.

    For example, after the user has undone the second turn and asked a third question:

        client   Q1      A1      Q2     A2     Q3
        matches  row 0   row 1   row 2  row 3  None
        states   stored  stored  gone   gone   unknown
    """

    def __init__(self, ports: Ports, ctx: Context, chat: Filter, messages: Sequence[HeldMessage]) -> None:
        self._ports = ports
        self._ctx = _drop_key(ctx)
        self._chat = chat
        self._messages = messages
        self._markers = HistoryMarkers(ports, self._ctx, chat, [message.ref for message in messages])
        self._hidden_by: dict[int, int] = {}
        """Maps each reply that is gone because of its turn to the place of the message that caused it."""
        self._follow_ups: set[int] = set()
        """The places of new replies in turns that merely expired. These replies do not count as gone."""
        self.rows: list[MessageRow] = []
        """The stored messages that were compared, in the order of turns."""
        # Both have one element for each client message.
        self.matches: list[MessageRow | None] = []
        self.states: list[State] = []

    @classmethod
    async def compare(cls, ports: Ports, ctx: Context, chat: Filter, messages: Sequence[HeldMessage]) -> Self:
        """Find the stored message and the state of each message in a program's history."""
        history = cls(ports, ctx, chat, messages)
        await history.read_rows()
        ports.record_usage(history._ctx, "list", len(history.rows), agent=chat.agent, invoker=chat.invoker)
        await asyncio.to_thread(history._match)  # Use a thread, since the history can be many megabytes.
        return history

    async def sync(self, *, is_whole: bool, store: bool) -> list[HeldState]:
        """Bring the conversation in line with the history, and return the state of each message.

        The order matters. The abandoned branch must be withdrawn before new messages are stored after it, and the
        markers must record the final states.
        """
        await self._find_follow_ups()
        if is_whole:
            await self._follow_branch()
        if store:
            await self._store_unknown()
        await self._keep_markers()
        return [
            HeldState(ref=message.ref, state=state, id=row["id"] if row else None)
            for message, row, state in zip(self._messages, self.matches, self.states, strict=True)
        ]

    async def read_rows(self) -> None:
        """Read both ends of the conversation, plus any other messages that the history refers to."""
        last_rows = await self._read_end(newest_first=True)
        # If we reached message 0, we already have the whole conversation.
        first_rows = await self._read_end(newest_first=False) if last_rows and last_rows[-1]["number"] else []
        rows = {row["id"]: row for row in (*first_rows, *last_rows)}

        refs = set(map(get_ref, rows.values()))
        missing = [place for place, message in enumerate(self._messages) if message.ref and message.ref not in refs]
        rows |= {row["id"]: row for row in await self._markers.look_up(missing)}
        self.rows = order_rows(sorted(rows.values(), key=lambda row: row["number"]))

    def set_match(self, place: int, row: MessageRow | None) -> None:
        """Record that a client message was just stored, or that it is new if `row` is None."""
        self.matches[place] = row
        self.states[place] = "stored" if row else "unknown"

    def list_matches(self, *states: State) -> list[MessageRow]:
        """Return the matches that have one of these states."""
        return [row for row, state in zip(self.matches, self.states, strict=True) if row and state in states]

    def hide_extended_answers(self) -> None:
        """Set an unmatched answer's state to "gone" if its text includes a withdrawn answer to the same question.

        A program may extend an answer, or join it with its continuation, so that it no longer matches exactly.
        """
        withdrawn_answers: dict[str, list[str]] = {}
        for row in self.rows:
            if row.get("withdrawn") and "question" in row and not is_abandoned(row):
                withdrawn_answers.setdefault(row["question"], []).append(_remove_spaces(row["content"]))
        if not withdrawn_answers:
            return

        answers: list[str] = []
        for place, (message, match) in enumerate(zip(self._messages, self.matches, strict=True)):
            if _is_question(message):
                answers = withdrawn_answers.get(match["id"], []) if match else []
            elif answers and match is None and message.role == "assistant":
                text = _remove_spaces(message.text)
                if any(answer in text for answer in answers):
                    self.states[place] = "gone"

        self._hide_unknown_replies()

    async def reinstate(self, returned: Sequence[MessageRow]) -> None:
        """Reinstate the branches that the client has returned to. Messages that echo undone content stay gone."""
        echo_ids = await reinstate(self._ports, self._ctx, returned)
        for place, row in enumerate(self.matches):
            if row and row["id"] in echo_ids:
                self.states[place] = "gone"

    async def _follow_branch(self) -> None:
        """Abandon the branch that the client has left, and reinstate any abandoned branch that it has returned to."""
        returned = [
            row
            for message, row, state in zip(self._messages, self.matches, self.states, strict=True)
            if row and state == "abandoned" and is_ref_match(message, row)
        ]
        with tolerate_spent_branches():
            await self._abandon_after_fork(self.matches)
            if returned:
                await self.reinstate(returned)
                # Check for a fork again, since the reinstated branch may extend beyond the client's history.
                await self._abandon_after_fork([row and {**row, "withdrawn": False} for row in self.matches])

    async def _store_unknown(self) -> None:
        """Store the new messages in order, except the program's instructions."""
        question = None
        for place, message in enumerate(self._messages):
            if self.states[place] == "unknown" and _is_worth_storing(message):
                await self._store(place, question)
            if _is_question(message):
                question = self.matches[place]
            if self.states[place] == "gone":
                self._hide_unknown_replies()

    async def _keep_markers(self) -> None:
        """Store a sync marker for every known client message that lacks one."""
        wanted = {
            place: self._make_marker(place)
            for place, (message, row) in enumerate(zip(self._messages, self.matches, strict=True))
            if message.ref and self.states[place] != "unknown" and (row or not self._markers.has_marker(place))
        }
        if not wanted:
            return

        # Only store markers if the user still has other data, to avoid recreating an erased user.
        if any(self.matches) or (any(message.was_stored for message in self._messages) and await self._has_memory()):
            await self._markers.store_missing(wanted)

    async def _collect_gone_texts(self, end: int) -> dict[str, str]:
        """Return the texts of the gone messages before `end`, which a new reply must not repeat.

        Expired ones are omitted.
        """
        texts: dict[str, str] = {}
        expirable_ids: set[str] = set()
        for place, (message, row) in enumerate(zip(self._messages[:end], self.matches, strict=False)):
            if self.states[place] != "gone":
                continue
            ids = self._list_expirable_ids(place)
            expirable_ids.update(ids)
            # If the message has no id, use a dummy id, which is treated as erased rather than expired.
            for identifier in ids or [row["id"] if row else make_id(0, 0, b"", place)]:
                texts[identifier] = f"{texts[identifier]}\n{message.text}" if identifier in texts else message.text

        # Check for expiry first, which is the usual case and much cheaper than comparing texts.
        await self._markers.have_expired(expirable_ids)
        return {identifier: text for identifier, text in texts.items() if identifier not in self._markers.expired_ids}

    async def _find_follow_ups(self) -> None:
        """Find new replies that were only marked as gone because their turn expired, and mark them unknown again."""
        for place in sorted(self._hidden_by):
            ids = self._list_expirable_ids(place)
            if ids and self._is_newer_than_its_turn(place) and await self._markers.have_expired(ids):
                del self._hidden_by[place]
                self._follow_ups.add(place)
                self.states[place] = "unknown"

    def _is_newer_than_its_turn(self, place: int) -> bool:
        """Return whether a reply is marked as new, or comes after all the replies of its turn that were ever stored.

        A turn's first reply is not assumed to be new, because it may be as old as its question.
        """
        if self._messages[place].is_new:
            return True
        known_places = []
        for other in range(self._hidden_by[place], len(self._messages)):
            if not _is_question(self._messages[other]):
                known_places += [other] if self.states[other] != "unknown" and other not in self._hidden_by else []
            elif other > place:
                break
        return bool(known_places) and known_places[-1] < place

    def _list_expirable_ids(self, place: int) -> list[str]:
        """Return the ids that must have expired for a message to count as expired. Return [] if it was removed."""
        cause = self._hidden_by.get(place, place)
        return [] if self.matches[cause] else self._markers.list_expirable_ids(cause)

    def _match(self) -> None:
        """Set `matches` and `states` from the rows that were read. It does no I/O, so it can run in a thread."""
        messages = [
            message.model_copy(update={"was_stored": True}) if self._markers.has_marker(place) else message
            for place, message in enumerate(self._messages)
        ]
        self.matches = match_messages(messages, self.rows)
        for place in find_erased_edits(messages, self.matches):
            self.matches[place] = None
            messages[place] = messages[place].model_copy(update={"was_stored": True})

        undone_ids = _find_near_undo(self.rows)
        self.states = [
            _find_state(message, row, undone_ids) for message, row in zip(messages, self.matches, strict=True)
        ]
        self._hide_unknown_replies()

    async def _read_end(self, *, newest_first: bool) -> list[MessageRow]:
        """Return the messages at one end of the conversation, outermost first. More are read for a longer history."""
        wanted = 2 * len(self._messages) + _SPARE_MESSAGES
        rows: list[MessageRow] = []
        spoken_count = size = 0
        chat = replace(self._chat, newest_first=newest_first)
        async for row in iterate_rows(self._ports.queries.messages, self._ctx.tenant, chat):
            rows.append(row)
            spoken_count += row["role"] != "TOOL" and row["content"] != NO_WORDS
            size += measure_row(row)
            if spoken_count >= wanted or len(rows) >= wanted * _ROWS_FOR_A_MESSAGE or size > _END_BYTES:
                break
        return rows

    def _hide_unknown_replies(self) -> None:
        """Propagate the "gone" state from questions to their unmatched replies, and from answers to unmatched steps."""
        starts = [place for place, message in enumerate(self._messages) if _is_question(message)]
        for start, stop in zip([0, *starts], [*starts, len(self._messages)], strict=True):  # turn by turn
            gone_places = [place for place in range(start, stop) if self.states[place] == "gone"]
            if gone_places:
                self._hide_in_turn(range(start, stop), gone_places)

    def _hide_in_turn(self, places: range, gone_places: Sequence[int]) -> None:
        is_question_gone = places.start in gone_places
        for place in places:
            message = self._messages[place]
            if self.states[place] != "unknown" or _is_question(message) or message.role == "system":
                continue
            if place in self._follow_ups:
                continue

            is_step = message.role != "assistant" or extract_calls(message.metadata)
            if is_question_gone or (is_step and place < gone_places[-1]):
                self.states[place] = "gone"
                self._hidden_by[place] = gone_places[0]

    async def _abandon_after_fork(self, matches: Sequence[MessageRow | None]) -> None:
        """If the history has forked, abandon the stored messages after the last shared one."""
        if (fork := find_fork(self._messages, matches, self.rows)) is None:
            return
        # Read from the question, since a regenerated answer is stored after later turns.
        start = await pairs.read_question(self._ports, self._ctx.tenant, fork) if "question" in fork else None
        rows = [start or fork, *await pairs.read_later(self._ports, self._ctx.tenant, start or fork)]
        # Ignore messages that a concurrent call stored after the comparison.
        newest = max(row["number"] for row in self.rows)
        left = list_left_behind([row for row in rows if row["number"] <= newest], fork, matches)
        await abandon(self._ports, self._ctx, left)

    async def _store(self, place: int, question: MessageRow | None) -> None:
        """Store a message with an idempotency key derived from its ref.

        The key prevents concurrent duplicates, and lasts a day longer than the sync markers. A reply that repeats
        undone or erased text is withdrawn.
        """
        message = self._messages[place]
        new = message.model_copy(update={"metadata": {**(message.metadata or {}), REF: message.ref}})
        key = proposal_id("held", self._chat.agent or "", self._chat.invoker or "", self._markers.make_digest(place))
        keyed_ctx = replace(self._ctx, idempotency_key=key)
        try:
            rows = await store_messages(self._ports, keyed_ctx, self._chat, [new], question and question["id"])
        except ServiceError as error:
            if error.reason is not Reason.KEY_REUSED:
                raise
            rows = await self._markers.look_up([place])  # A concurrent call stored this message first, so use its copy.

        self.matches[place] = row = next(iter(rows), None)
        self.states[place] = "stored" if row else "gone"
        if row is None or message.role == "user":
            return

        texts = await self._collect_gone_texts(place)
        if texts or message.given:
            checked = await withdraw_late_echo(self._ports, self._ctx, question, Message.from_row(row), texts)
            self.states[place] = "gone" if checked.withdrawn else "stored"

    async def _has_memory(self) -> bool:
        owner = Filter(self._chat.agent, self._chat.invoker)
        return bool(await self._ports.queries.memories(self._ctx.tenant, owner, 0, 1))

    def _make_marker(self, place: int) -> SyncMarker:
        digest = self._markers.make_digest(place)
        if row := self.matches[place]:
            return SyncMarker(digest, row["id"], withdrawn=self.states[place] == "gone")
        ids = self._list_expirable_ids(place)
        if len(ids) != 1:
            return SyncMarker(digest)
        return SyncMarker(digest, ids[0], expired=ids[0] in self._markers.expired_ids)


async def discard_refs(ports: Ports, ctx: Context, chat: Filter, refs: Sequence[str]) -> None:
    """Withdraw the messages with these refs.

    This handles a history that has dropped its first turn, which cannot be detected as a fork.
    """
    found = await HistoryMarkers(ports, ctx, chat, refs).find_rows(refs)
    rows = [row for rows in found for row in rows if row["group"] == chat.group and not row.get("withdrawn")]
    await abandon(ports, _drop_key(ctx), rows)


def _drop_key(ctx: Context) -> Context:
    """Return a context without the call's idempotency key, because each write here is idempotent by itself."""
    return replace(ctx, idempotency_key=None, request_bytes=None)


@contextmanager
def tolerate_spent_branches() -> Iterator[None]:
    """Suppress the error for messages that were withdrawn and reinstated too often, so that the chat can continue."""
    try:
        yield
    except ServiceError as error:
        if error.reason is not Reason.VERSION_MISMATCH:
            raise


def _find_near_undo(rows: Sequence[MessageRow]) -> set[str]:
    """Return the ids of the messages next to an undone question, with no live question in between.

    Undos skip abandoned messages, so this identifies those that may have fallen within an undo's period.
    """
    runs: list[list[MessageRow]] = [[]]
    for row in sorted(rows, key=lambda row: row["number"]):
        if row["role"] == "USER" and not row.get("withdrawn"):
            runs.append([])
        runs[-1].append(row)
    return {row["id"] for run in runs if any(map(_is_undone_question, run)) for row in run}


def _is_undone_question(row: MessageRow) -> bool:
    return row["role"] == "USER" and bool(row.get("withdrawn")) and not is_abandoned(row)


def _find_state(message: HeldMessage, row: MessageRow | None, undone_ids: set[str]) -> State:
    if row is None:
        return "gone" if message.was_stored else "unknown"
    if not row.get("withdrawn"):
        return "stored"
    return "abandoned" if is_abandoned(row) and row["id"] not in undone_ids else "gone"


def _is_question(message: HeldMessage) -> bool:
    return message.role == "user" and message.text != NO_WORDS


def _remove_spaces(text: str) -> str:
    return "".join(text.split())


def _is_worth_storing(message: HeldMessage) -> bool:
    return message.role != "system" and (message.text != NO_WORDS or bool(message.metadata))
