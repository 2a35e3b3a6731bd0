"""`Memory`: each call waits for the response. It may be shared between threads."""

from __future__ import annotations

import builtins
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import date, datetime
from functools import partial
from itertools import count
from types import TracebackType
from typing import Any, Literal, Self, TypeVar

from mnemolog.client import corrections, learning, personal_data, recall, requests, turns
from mnemolog.client.corrections import Applier, ErasurePlan, UndoPlan
from mnemolog.client.errors import TooLarge
from mnemolog.client.indexing import PAUSE_SECONDS, IndexWait, OnIndexed
from mnemolog.client.learning import Learned, LearningEstimate, Origin
from mnemolog.client.models import ConversationSummary, Entry, Forgotten, Hits, Message, Page, Person, Version
from mnemolog.client.recall import Context, GivenItems, MessageHits, Sources
from mnemolog.client.requests import ClientRequest, Name
from mnemolog.client.retention import Days, RetentionPolicy, RetentionPreview, get_policy, preview_policy, set_policy
from mnemolog.client.transport import FolderOptions, Token, Verify, merge_settings, open_transport
from mnemolog.domain.values.errors import MemoryClosed, Unavailable

T = TypeVar("T")
Mode = Literal["both", "meaning", "words"]


class Memory:
    """What agents remember about people, in a folder of this machine or on a server.

    A folder needs no server, and any number of programs may have it open.
    """

    def __init__(  # noqa: PLR0913 -- how to open it, by name
        self,
        where: str | os.PathLike[str] | None = None,
        *,
        token: Token | None = None,
        patience: float = 60.0,
        verify: Verify | None = None,
        tenant: str | None = None,
        model: str | None = None,
        exclusive: bool = False,
        extract_url: str | None = None,
        extract_model: str | None = None,
        extract_key: str | None = None,
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        """Open a folder, `Memory("./memory")`, or use a server, `Memory("http://…", token="…")`.

        If tokens expire, give a function: it is called for each request, and returns the token that is valid now. The
        defaults are in MNEMOLOG_URL and MNEMOLOG_TOKEN. While the server is unavailable, requests are repeated for
        up to `patience` seconds. `verify` is a CA bundle or an SSLContext.

        In a folder, `tenant` is needed only if there are several, `model` replaces MNEMOLOG_MODEL, and `exclusive`
        keeps other processes out. `extract_url`, `extract_model` and `extract_key` name the language model that learns
        for this program. `settings` replaces other variables: `{"grace_days": 365}`. The folder ":memory:" is a
        temporary one, which is deleted when it is closed. Raises FolderInUse, Invalid, Unavailable.
        """
        named = merge_settings(
            settings, model=model, extract_url=extract_url, extract_model=extract_model, extract_key=extract_key
        )
        options = FolderOptions(tenant, exclusive=exclusive, patience=patience, settings=named)
        self._transport = open_transport(where, token, verify, options)
        self._patience = patience
        self._answered = False

    # ---- memories ----------------------------------------------------------------------------------------------------

    def add(  # noqa: PLR0913 -- the fields of a memory, by name
        self,
        text: str,
        *,
        user: Name | None = None,
        agent: Name = "assistant",
        key: Name | None = None,
        metadata: Mapping[str, Any] | None = None,
        expected: int | None = None,
        created: str | date | None = None,
        expires: str | date | None = None,
        conversation: Name | None = None,
        pinned: bool | None = None,
        idempotency_key: str | None = None,
    ) -> Entry:
        """Add a memory about a user and return it. Searches find it from now on.

        With a person's token, `user` may be left out, here and in all other calls.

        With a `key` of your own, it replaces an earlier memory with that key. With `expected`, the version that you
        have read (0 for none), it does so only if it has not changed since. `created` is an ISO-8601 time, if the fact
        is older than the memory. For a day, a call with the same `idempotency_key` adds nothing. At `expires` the
        memory retires by itself. An undo of the `conversation` with this name covers the write. A `pinned` memory
        is part of every context. Raises Conflict, Invalid.
        """
        return self.send(
            requests.add(
                text,
                metadata,
                user=user,
                agent=agent,
                key=key,
                expected=expected,
                created=created,
                expires=expires,
                conversation=conversation,
                pinned=pinned,
                idempotency_key=idempotency_key,
            )
        )

    def add_many(
        self, memories: Sequence[Mapping[str, Any]], *, user: Name | None = None, agent: Name = "assistant"
    ) -> builtins.list[Entry]:
        """Keep many texts, several times faster than one by one: mappings of `text` and what else `add` takes.

        `user` and `agent` are for those that name none. Each is kept by itself: if one is refused, others are there, so
        give them keys if you mean to repeat the call. Raises Conflict, Invalid.
        """
        added: builtins.list[Entry] = []
        for request in builtins.list(requests.add_many(memories, user, agent)):
            found = self.send(request)
            if found.refused is not None:
                raise found.refused
            added += found.entries
        return added

    def search(  # noqa: PLR0913 -- what can be asked for, by name
        self,
        query: str,
        *,
        user: Name | None = None,
        agent: Name = "assistant",
        limit: int = 10,
        threshold: float | None = None,
        where: Mapping[str, Any] | None = None,
        mode: Mode = "both",
        as_of: str | date | None = None,
    ) -> Hits:
        """Search an agent's memories about a user. Return at most `limit` results, best first.

        1. `where` is a condition on the metadata, such as `{"topic": "ui", "score": {"$gte": 3}}`. The manual lists
           the operators.
        2. `mode` is "meaning", "words" or "both". `threshold` is the least similarity of meaning, from 0 to 1.
        3. `as_of`, a time or a day, searches the memories of that time that are not erased.
        """
        asked = {"user": user, "agent": agent, "limit": limit, "threshold": threshold, "mode": mode}
        return self.send(requests.search(query, where, as_of=as_of, **asked))

    def get(self, id: Name) -> Entry:  # noqa: A002 -- what it is called everywhere
        """Return a memory by its id. Raises NotFound."""
        return self.send(requests.get(id))

    def list(  # noqa: PLR0913 -- what can be asked for, by name
        self,
        *,
        user: Name | None = None,
        agent: Name | None = None,
        key: Name | None = None,
        where: Mapping[str, Any] | None = None,
        retired: bool = False,
        pinned: bool | None = None,
        limit: int = 50,
        after: str | None = None,
    ) -> Page[Entry]:
        """Return a page of current or `retired` memories, oldest first. Pass its `next` as `after` for the next."""
        request = partial(requests.page, where, user=user, agent=agent, key=key, retired=retired or None, pinned=pinned)
        page = self.send(request(limit=limit, after=after))
        while page.next is not None and len(page) < limit:  # an answer is also limited by its bytes
            more = self.send(request(limit=limit - len(page), after=page.next))
            page = Page([*page, *more], more.next)
        return page

    def iterate(
        self,
        *,
        user: Name | None = None,
        agent: Name | None = None,
        key: Name | None = None,
        where: Mapping[str, Any] | None = None,
        retired: bool = False,
        pinned: bool | None = None,
    ) -> Iterator[Entry]:
        """Yield all memories that `list` has in pages, oldest first. You may change or delete them meanwhile."""
        request = partial(requests.page, where, user=user, agent=agent, key=key, retired=retired or None, pinned=pinned)
        after = None
        while True:
            page = self.send(request(limit=requests.PAGE, after=after))
            yield from page
            if (after := page.next) is None:
                return

    def count(
        self,
        *,
        user: Name | None = None,
        agent: Name | None = None,
        key: Name | None = None,
        where: Mapping[str, Any] | None = None,
        retired: bool = False,
        pinned: bool | None = None,
    ) -> int:
        """Return the number of memories that `iterate` would yield, without fetching them."""
        return self.send(requests.count(where, user=user, agent=agent, key=key, retired=retired or None, pinned=pinned))

    def update(
        self,
        id: Name,  # noqa: A002
        *,
        text: str | None = None,
        metadata: Mapping[str, Any] | None = None,
        pinned: bool | None = None,
        expected: int | None = None,
    ) -> Entry:
        """Replace a memory's text, its metadata or its pin, and return it. Raises Conflict, NotFound."""
        return self.send(requests.update(id, text, metadata, expected, pinned=pinned))

    def retire(self, id: Name, *, expected: int | None = None) -> Entry:  # noqa: A002
        """Take a memory out of lists and searches; it is erased after the grace. Raises Conflict, NotFound."""
        return self.send(requests.retire(id, expected))

    def restore(self, id: Name) -> Entry:  # noqa: A002
        """Bring a retired memory back. Raises NotFound, or Conflict if another memory has its key now."""
        return self.send(requests.restore(id))

    def delete(self, id: Name) -> None:  # noqa: A002
        """Erase a memory with its history, and those that it has replaced. Raises NotFound."""
        self.send(requests.delete(id))

    def history(self, id: Name) -> builtins.list[Version]:  # noqa: A002
        """Return all versions of a memory, oldest first. Raises NotFound."""
        return self.send(requests.history(id))

    def origin(self, id: Name) -> Origin:  # noqa: A002
        """Return a memory, also a retired one, with the messages it cites and what it replaced. Raises NotFound."""
        return self.send(learning.get_origin(id))

    def undo(  # noqa: PLR0913 -- what can be asked for, by name
        self,
        *,
        writer: str | None = None,
        conversation: Name | None = None,
        since: str | date | None = None,
        until: str | date | None = None,
        user: Name | None = None,
        agent: Name | None = None,
        of: str | None = None,
        keep_answers: bool = False,
    ) -> UndoPlan:
        """Plan to take back what a writer (an `actor` of `history`) or a conversation did, or the undo with id `of`.

        Nothing changes before the plan's `apply()`. Without `user` it covers everybody. Answers that repeat any of it
        are withdrawn, too, unless you `keep_answers`. Raises Invalid, NotAllowed.
        """
        among = {"writer": writer, "conversation": conversation, "since": since, "until": until, "of": of}
        preview = corrections.preview_undo(user=user, agent=agent, keep_answers=keep_answers or None, **among)
        plan = self.send(preview)
        return UndoPlan(**vars(plan), apply=Applier(corrections.apply_undo(preview, plan), self))

    def plan_erasure(
        self,
        *,
        user: Name | None = None,
        agent: Name | None = None,
        about: Name | None = None,
        containing: str | None = None,
        where: Mapping[str, Any] | None = None,
    ) -> ErasurePlan:
        """Plan to forget one thing about a person. Nothing is erased before the plan's `apply()`.

        `about` is the id of a memory or message, which goes with its sources and the answers that repeat it. Otherwise
        all goes that is `containing` a text, or whose metadata meets `where`. Raises Invalid, NotFound, TooLarge.
        """
        among = {"about": about, "containing": containing, "where": where}
        plan = self.send(corrections.preview_erasure(user=user, agent=agent, **among))
        return ErasurePlan(**vars(plan), apply=Applier(corrections.apply_erasure(plan), self))

    # ---- people ------------------------------------------------------------------------------------------------------

    def people(self, *, prefix: str | None = None) -> builtins.list[Person]:
        """Return the users about whom there is data, by name; with `prefix`, those whose names begin so."""
        return self._read_all_pages(lambda after: requests.people(after, prefix))

    def export(self, *, user: Name) -> dict[str, Any]:
        """Return all data about a person, of all agents and with earlier versions, as a dict for `json.dump`.

        `mnemolog import` reads such a file. Raises NotFound if there is no data.
        """
        return self.send(personal_data.export(user))

    def forget(self, *, user: Name, idempotency_key: str | None = None, receipt: bool = False) -> Forgotten:
        """Erase all data about a user, of all agents: memories, conversations, sessions, credentials.

        When this returns, the data is hidden, except for what others' legal holds keep: see `Forgotten.done`. In a
        folder it is gone from all files by the end of `close`. Raises NotFound if there is none. A call with the same
        `idempotency_key` returns the first erasure, and spares what is newer.

        With `receipt`, the call waits for the erasure's end, up to `patience`, and the result has a signed `receipt`.
        A token needs the right `auditor` for that; without it, the call raises NotAllowed and erases nothing.
        """
        if receipt:
            self.send(personal_data.check_right_to_receipts())
        forgotten = self.send(requests.forget(user, idempotency_key))
        if not (receipt and forgotten.done and forgotten.id):
            return forgotten
        deadline = time.monotonic() + self._patience
        while self.send(personal_data.is_erasure_open(forgotten.id)):
            if time.monotonic() > deadline:
                return forgotten
            time.sleep(personal_data.POLL_SECONDS)
        return replace(forgotten, receipt=self.receipt(forgotten.id))

    def receipt(self, id: Name) -> dict[str, Any]:  # noqa: A002
        """Return the signed proof of an erasure, by `Forgotten.id` or the id of a deleted memory or message.

        `left` in the receipt counts what each place still has, and `mnemolog-verify receipt` checks it as a JSON file.
        A token needs the right `auditor`. Raises NotAllowed, NotFound.
        """
        return self.send(personal_data.get_receipt(id))

    # ---- retention ---------------------------------------------------------------------------------------------------

    def retention(self) -> RetentionPolicy:
        """Return for how many days the tenant's memories, messages and usage records are kept."""
        return self.send(get_policy())

    def set_retention(
        self, *, memory_days: Days = ..., message_days: Days = ..., usage_log_days: Days = ...
    ) -> RetentionPolicy:
        """Change the retention policy and return it. None keeps for ever; what is left out stays as it is.

        The next nightly sweep deletes what is older, except under a legal hold. A token needs the right `admin`.
        Raises Invalid, NotAllowed.
        """
        return self.send(set_policy(memory_days=memory_days, message_days=message_days, usage_log_days=usage_log_days))

    def preview_retention(
        self, *, memory_days: Days = ..., message_days: Days = ..., usage_log_days: Days = ...
    ) -> RetentionPreview:
        """Count what a sweep would delete now after `set_retention` with these arguments. Nothing is changed."""
        return self.send(
            preview_policy(memory_days=memory_days, message_days=message_days, usage_log_days=usage_log_days)
        )

    # ---- conversations -----------------------------------------------------------------------------------------------

    def conversation(
        self, name: Name, *, user: Name | None = None, agent: Name = "assistant", title: str | None = None
    ) -> Conversation:
        """Return the conversation with this name, which you choose. It need not exist yet."""
        return Conversation(self, name, user, agent, title)

    def conversations(
        self, *, user: Name | None = None, agent: Name | None = None
    ) -> builtins.list[ConversationSummary]:
        """Return a user's conversations, the one with the newest message first."""
        return self._read_all_pages(partial(requests.conversations, user=user, agent=agent))

    def search_messages(  # noqa: PLR0913 -- what can be asked for, by name
        self,
        query: str,
        *,
        user: Name | None = None,
        agent: Name = "assistant",
        conversation: Name | None = None,
        since: str | date | None = None,
        until: str | date | None = None,
        limit: int = 10,
        prefer_user: bool = True,
        now: datetime | str | None = None,
    ) -> MessageHits:
        """Search what a person and an agent have said, best first. `since` and `until` are times or days, included.

        The first search of a long history uses words only, while the messages are embedded; `missing` counts them.
        """
        among = {"user": user, "agent": agent, "conversation": conversation, "since": since, "until": until}
        return self.send(recall.search_messages(query, limit=limit, prefer_user=prefer_user, now=now, **among))

    def wait_indexed(
        self,
        *,
        user: Name | None = None,
        agent: Name = "assistant",
        on_progress: OnIndexed | None = None,
    ) -> int:
        """Wait until all memories and messages of a person can be searched by meaning; return how many they are.

        Raises Unavailable if there is no progress for the `patience` of this client.
        """
        wait = IndexWait(user, agent, self._patience, on_progress)
        while True:
            wait.record(self.send(wait.request))
            if wait.is_done:
                return wait.total
            time.sleep(PAUSE_SECONDS)

    def context(  # noqa: PLR0913 -- what can be asked for, by name
        self,
        query: str,
        *,
        user: Name | None = None,
        agent: Name = "assistant",
        budget: int = 1_000,
        prefer_user: bool = True,
        threshold: float | None = None,
        where: Mapping[str, Any] | None = None,
        since: str | date | None = None,
        until: str | date | None = None,
        include: Iterable[recall.Included] | None = None,
        also: Iterable[Name] | None = None,
        now: datetime | str | None = None,
    ) -> Context:
        """Return the memories and earlier messages that fit a query, as text of at most `budget` tokens.

        Small talk gets only pinned memories. `threshold` is the least similarity, in place of the model's own limits;
        0 lifts them. `also` names further agents of the person. "Yesterday" is counted from `now`, in its zone.
        """
        filters = {"threshold": threshold, "where": where, "since": since, "until": until, "include": include}
        options = {"budget": budget, "prefer_user": prefer_user, "also": also, "now": now}
        return self.send(recall.get_context(query, user=user, agent=agent, **options, **filters))

    def get_message(self, id: Name) -> Message:  # noqa: A002
        """Return a message of any conversation by its id. Raises NotFound."""
        return self.send(requests.get_message(id))

    def given(self, message_id: Name) -> GivenItems:
        """Return the memories and messages that an answer was given, with their texts then and now. Raises NotFound."""
        return self.send(recall.get_given(message_id))

    def answers(self, id: Name) -> builtins.list[Message]:  # noqa: A002
        """Return the messages that were added with this memory, or message, in `given`. Raises NotFound."""
        return self._read_all_pages(partial(recall.list_answers, id))

    # ---- the end -----------------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Close the folder or the connections. Writes are durable as soon as they return, even without this."""
        self._transport.close()

    def __enter__(self) -> Self:
        """Return the memory."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close it."""
        self.close()

    def _read_all_pages(self, request: Callable[[str | None], ClientRequest[Page[T]]]) -> builtins.list[T]:
        """Return the entries of all pages. `request` takes the `next` of the page before, None for the first."""
        page = self.send(request(None))
        found = builtins.list(page)
        while page.next is not None:
            page = self.send(request(page.next))
            found += page
        return found

    def send(self, request: ClientRequest[T]) -> T:
        """Run a call from `mnemolog.client.requests`, repeating it while the server is unavailable."""
        deadline = time.monotonic() + self._patience
        for tries in count():
            answer = None
            try:
                answer = self._transport.send(request)
                self._answered = True
            except MemoryClosed:
                raise
            except Unavailable:
                if not self._answered:  # there was never an answer, so the address may be wrong
                    raise
                wait = requests.pause(None, tries, deadline - time.monotonic())
                if wait is None:
                    raise
            else:
                wait = requests.pause(answer, tries, deadline - time.monotonic())
                if wait is None:
                    return request.result(answer)
            time.sleep(wait)
        raise AssertionError


class Conversation:
    """The messages between a user and an agent, in order."""

    def __init__(self, memory: Memory, name: Name, user: Name | None, agent: Name, title: str | None = None) -> None:
        """Use `Memory.conversation` to get one."""
        self._send, self._read_all_pages = memory.send, memory._read_all_pages  # noqa: SLF001 -- a part of it
        self._title = title
        self._whose = {"user": user, "agent": agent}
        self.name = name if isinstance(name, str) else requests.format_name("name", name)

    def begin_turn(  # noqa: PLR0913 -- what can be asked for, by name
        self,
        question: turns.Content,
        *,
        budget: int = 1_000,
        recent: int = 10,
        name: str | None = None,
        metadata: Mapping[str, Any] | None = None,
        idempotency_key: str | None = None,
        prefer_user: bool = True,
        threshold: float | None = None,
        where: Mapping[str, Any] | None = None,
        since: str | date | None = None,
        until: str | date | None = None,
        include: Iterable[recall.Included] | None = None,
        also: Iterable[Name] | None = None,
        now: datetime | str | None = None,
    ) -> turns.Turn:
        """Store the person's question, and return the turn: send its `messages` to a model, then `finish` it.

        The messages are the context, up to `recent` earlier messages of this conversation, and the question. `name` is
        the speaker. For a day, a turn with the same `idempotency_key` stores neither question nor answer again. The
        other options are those of `context`.
        """
        filters = {"threshold": threshold, "where": where, "since": since, "until": until, "include": include}
        options = {"budget": budget, "recent": recent, "prefer_user": prefer_user, "also": also, "now": now}
        about = {"name": self.name, "speaker": name, "title": self._title, "metadata": metadata, **self._whose}
        turn = self._send(turns.begin(question, idempotency_key, **about, **options, **filters))
        return turns.Turn(turn, self.finish_turn)

    def finish_turn(
        self,
        turn: turns.BegunTurn,
        answer: turns.Answer,
        *,
        name: str | None = None,
        metadata: Mapping[str, Any] | None = None,
    ) -> Message:
        """Do what `turn.finish` does, also for a turn that was pickled. Raises NotFound."""
        about = {"name": self.name, "speaker": name, "metadata": metadata, **self._whose}
        return self._send(turns.finish(turn, answer, **about))

    def add(  # noqa: PLR0913 -- what a message may have, by name
        self,
        role: str,
        text: turns.Content | None,
        *,
        name: str | None = None,
        title: str | None = None,
        given: Sources | None = None,
        metadata: Mapping[str, Any] | None = None,
        created: str | date | None = None,
        idempotency_key: str | None = None,
    ) -> Message:
        """Add a message by "user", "assistant", "system" or "tool", and return it.

        `name` is its speaker, `title` the conversation's from now on. `given` records the context or the search
        results that an answer was written with. `text` may be a list of content parts, and a reply may be empty. For a
        day, a call with the same `idempotency_key` adds nothing.
        """
        about = {"name": name, "title": title, "given": given, "metadata": metadata, "created": created}
        messages = [{"role": role, "text": text, **about}]
        return requests.get_only(self.add_many(messages, idempotency_key=idempotency_key))

    def context(  # noqa: PLR0913 -- what can be asked for, by name
        self,
        query: str,
        *,
        budget: int = 1_000,
        skip_last: int = 10,
        prefer_user: bool = True,
        threshold: float | None = None,
        where: Mapping[str, Any] | None = None,
        since: str | date | None = None,
        until: str | date | None = None,
        include: Iterable[recall.Included] | None = None,
        also: Iterable[Name] | None = None,
        now: datetime | str | None = None,
    ) -> Context:
        """Like `Memory.context`, without this conversation's `skip_last` messages, which a prompt has anyway.

        An acknowledgement or a short follow-up is searched with the last real request.
        """
        filters = {"threshold": threshold, "where": where, "since": since, "until": until, "include": include}
        options = {"budget": budget, "skip_last": skip_last, "prefer_user": prefer_user, "also": also, "now": now}
        return self._send(recall.get_context(query, conversation=self.name, **options, **filters, **self._whose))

    def add_many(
        self, messages: Sequence[Mapping[str, Any] | turns.ModelMessage], *, idempotency_key: str | None = None
    ) -> list[Message]:
        """Add messages in this order. Each has `role` and `text` or `content`, and what else `add` takes.

        Up to 200 messages and 4 MB are added together: if one is refused, all are.
        """
        added: list[Message] = []
        for part, batch in enumerate(requests.split_messages(recall.prepare_messages(messages, self._title))):
            page = self._send(requests.say(self.name, self._whose, batch, idempotency_key, part))
            added += page
        return added

    def messages(self, last: int | None = None, *, withdrawn: bool = True) -> list[Message]:
        """Return all messages, or the `last` ones, up to 1,000. Empty if the conversation does not exist.

        For a prompt, pass `withdrawn=False`: it leaves out what an undo has taken back.
        """
        among: dict[str, Any] = {} if withdrawn else {"withdrawn": False}
        if last is not None:
            try:
                return self._send(requests.messages(self.name, self._whose, last=last, **among))
            except TooLarge:
                return (self.messages(withdrawn=withdrawn))[-last:]
        return self._read_all_pages(partial(requests.messages_after, self.name, self._whose, **among))

    def learn(self, *, failed: bool = False, instructions: str | None = None) -> Learned:
        """Have the language model turn the unread messages into memories; with `failed`, also those it has failed on.

        `instructions` tell the model what else to note, or to leave out. Raises Invalid if no model is set. After
        Unavailable, call it again: it goes on where it was.
        """
        total = Learned()
        after = None
        request = partial(learning.learn, self.name, self._whose, total, failed=failed, instructions=instructions)
        while after := self._send(request(after=after)):
            pass
        return total

    def estimate_learning(self, *, failed: bool = False, instructions: str | None = None) -> LearningEstimate:
        """Count the messages that `learn` would read, and estimate their tokens. No model is asked."""
        return self._send(learning.estimate(self.name, self._whose, failed=failed, instructions=instructions))

    def delete(self) -> None:
        """Erase the conversation and what was learned from it. Raises NotFound if there is none."""
        self._send(requests.end(self.name, self._whose))

    def delete_message(self, id: Name) -> None:  # noqa: A002
        """Erase one message by its id, and what was learned with it. Raises NotFound."""
        self._send(requests.delete_message(id))
