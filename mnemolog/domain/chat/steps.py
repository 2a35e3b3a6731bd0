"""Read the steps of a turn: replies that call tools, and the tools' results. A step is never the turn's answer.

Any reply, including an answer, may contain calls that its SDK has finished. These are shown like steps, but never
offered.

A *row* is a stored message, whose `metadata` is JSON text. A *note* is a hidden row without text that records what
happened to a call. To *offer* a call is to hand it to the program to run. Call states are defined in `call_states.py`.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from heapq import merge
from typing import Any, Generic, NamedTuple, TypeVar, cast

from mnemolog.domain.chat.bookkeeping import ERASED_STEP, STEP_NOTE
from mnemolog.domain.chat.call_states import (
    ATTEMPT,
    GIVEN_UP,
    NOT_RUN,
    OPEN,
    Event,
    State,
    advance,
    hash_call_key,
    make_key,
)
from mnemolog.domain.chat.model_apis.calls import (
    get_key,
    is_approval,
    is_denied,
    is_result,
    link_approvals,
    list_calls,
    list_items,
    pair_finished,
    read_call,
)
from mnemolog.domain.chat.model_apis.finish_reasons import UNFINISHED
from mnemolog.domain.chat.model_apis.outcomes import (
    FAILURE,
    Failure,
    Finished,
    Outcome,
    list_finished,
    read_failure,
    read_outcome,
)
from mnemolog.domain.chat.result_messages import CALL_IDS, names_call, read_items
from mnemolog.domain.chat.speech import NO_WORDS

OWN_LIST = "mnemolog.own_list"
"""Marks a result from a program that keeps its own message list. Its model may have seen only part of the history."""
_MOST_CALL_IDS = 200  # the maximum number of results read from one message
_MOST_CACHED_REPLIES = 50_000
_has_calls: dict[int, bool] = {}
"""Cached because each turn checks each reply many times. The keys are hashes, so no erased text is kept."""
_Row = TypeVar("_Row", bound=Mapping[str, Any])


class Call(NamedTuple):
    """A tool call. `arguments` is JSON text, and `id` is "" if the model's API does not assign call ids."""

    id: str
    name: str
    arguments: str

    @property
    def key(self) -> str:
        """The name under which the call's result is stored."""
        return self.id or self.name


class ErasedStep(NamedTuple):
    """Describes an erased tool call by its reply and index.

    `outcome` is "returned", "failed", "denied" or "unknown".
    """

    reply: str
    place: int
    outcome: str


class TrackedCall(Generic[_Row]):
    """A tool call with its reply, result and current state. For a result without a call, `reply` is the result."""

    # Not a dataclass, because every coding agent hook imports this module, and `dataclasses` is slow to import.
    def __init__(self, reply: _Row, call: Call | None, result: _Row | None, state: State) -> None:
        self.reply = reply
        self.call = call
        self.result = result
        self.state = state
        self.other_holders = 0
        """The number of other programs that were given this call and have not reported back."""

    @property
    def may_have_run(self) -> bool:
        """Whether the call may have taken effect.

        Programs with their own loop can run a call without recording its start.
        """
        return self.other_holders > 0 or self.state not in NOT_RUN

    def apply(self, event: Event) -> None:
        """Update the call's state for an event."""
        if event == "start":
            # The starting attempt is no longer an *other* holder, but the attempt it replaces becomes one if it may
            # have run the call.
            self.other_holders = max(self.other_holders - 1, 0)
            if self.state not in NOT_RUN:
                self.other_holders += 1
        elif event == "wait":  # The tool is waiting for approval, so no attempt can have run it.
            self.other_holders = 0
        self.state = advance(self.state, event)


def extract_calls(metadata: Mapping[str, Any] | None) -> list[Call]:
    """Return the calls in a reply's metadata that the model is waiting on. Unfinished replies have none."""
    if not metadata or UNFINISHED in metadata:
        return []
    item = _parse_item(metadata)
    calls = list_calls({"parts": [item]} if item else metadata)
    return [Call(call["id"], call["name"], call["arguments"]) for call in calls]


def extract_waiting_calls(metadata: Mapping[str, Any] | None) -> list[Call]:
    """Return the calls in a reply's metadata that its program must still run, excluding finished or denied ones."""
    # Use counts, because a reply may have several identical calls without ids, and only some may have run.
    finished = Counter(Call(**read_call(call)) for call, _ in pair_finished(list_items(metadata or {})))
    waiting = []
    for call in extract_calls(metadata):
        if finished[call]:
            finished[call] -= 1
        else:
            waiting.append(call)
    return waiting


def read_finished(row: Mapping[str, Any]) -> list[Finished]:
    """Return the calls whose results are in the stored reply itself. They ran, even if the reply was interrupted."""
    return list_finished(read_items(row)) if row["role"] == "ASSISTANT" else []


def read_all_calls(row: Mapping[str, Any]) -> list[Call]:
    """Return each call in a stored message that has run or may have run."""
    return [call for _, call, _ in pair_steps([row]) if call]


def read_calls(row: Mapping[str, Any]) -> list[Call]:
    """Return the tool calls that a stored reply is waiting on."""
    return extract_calls(json.loads(row["metadata"])) if row["role"] == "ASSISTANT" and row.get("metadata") else []


def is_step(row: Mapping[str, Any]) -> bool:
    """Return whether a stored message is a tool's result, or a reply that calls a tool."""
    if row["role"] != "ASSISTANT" or not row.get("metadata"):
        return bool(row["role"] == "TOOL")

    key = hash(row["metadata"])
    if (has_calls := _has_calls.get(key)) is None:
        if len(_has_calls) >= _MOST_CACHED_REPLIES:
            _has_calls.clear()
        has_calls = _has_calls[key] = bool(read_calls(row))
    return has_calls


def is_unfinished(row: Mapping[str, Any]) -> bool:
    """Return whether a stored reply was interrupted, and so is neither a step nor an answer."""
    metadata = row.get("metadata") or ""
    return UNFINISHED in metadata and UNFINISHED in json.loads(metadata)  # the substring test saves parsing most rows


def get_call_key(metadata: Mapping[str, Any] | None) -> str | None:
    """Return the key that links a result to its call. This is the call id, or the tool name if there is no id."""
    metadata = metadata or {}
    key = metadata.get("tool_call_id") or metadata.get("tool_name") or _parse_item(metadata).get("call_id")
    return str(key) if key else None


def read_erased_step(row: Mapping[str, Any]) -> ErasedStep | None:
    """Read the erased call or result that a note describes, or return None for other messages."""
    if ERASED_STEP not in (row.get("metadata") or ""):
        return None
    match json.loads(row["metadata"]).get(ERASED_STEP):
        case {"reply": str(reply), "place": int(place), "outcome": str(outcome)}:
            return ErasedStep(reply, place, outcome)
        case _:
            return None


def find_failure(result: Mapping[str, Any]) -> Failure | None:
    """Return how a tool call failed, or None if it succeeded. `result` comes from `pair_steps`."""
    metadata = json.loads(result["metadata"] or "{}")
    return read_failure(_parse_item(metadata) or metadata)


def is_move(row: Mapping[str, Any]) -> bool:
    """Return whether a stored message starts tools. This is a reply with tool calls, or a note that restarts them."""
    return is_step(row) if row["role"] == "ASSISTANT" else read_event(row) == "start"


def read_event(row: Mapping[str, Any]) -> object:
    """Return a note's event ("offer", or one from `call_states.py`), or None for other messages."""
    return _read_note(row).get("event")


def read_attempt(row: Mapping[str, Any]) -> str:
    """Return the id of the attempt that stored a message, or "" if it came from a program's own loop."""
    return str(json.loads(row.get("metadata") or "{}").get(ATTEMPT, ""))


def pair_steps(turn: Sequence[_Row]) -> Iterator[tuple[_Row, Call | None, _Row | None]]:
    """Yield each call with its reply and its result, as `track_calls` finds them."""
    return ((tracked.reply, tracked.call, tracked.result) for tracked in track_calls(turn))


def track_calls(
    turn: Sequence[_Row], others: Sequence[_Row] = (), approved_key: str | None = None
) -> list[TrackedCall[_Row]]:
    """Return a turn's calls in order, each with its state. `others` contains later rows from other turns.

    A result belongs to the oldest open call with its key, or to the oldest open call if it has no key. Withdrawn calls
    are tried next, because they may never have been offered, and waiting or abandoned calls are tried last.

    A result that is part of a message is returned as a copy of that row, with only its own text and failure.

    A call whose idempotency key is `approved_key` starts as "resumed", because releases up to 0.7.0 did not record
    waiting.
    """
    tracker: _Tracker[_Row] = _Tracker(approved_key)
    later_ids = {row["id"] for row in others}
    for row in merge(turn, others, key=lambda row: row["number"]) if others else turn:
        if row["id"] in later_ids:
            tracker.add_later_calls(row)
        else:
            tracker.add(row)

    # Stop any call whose reply or question was withdrawn by an edit or undo.
    for tracked in tracker.calls:
        if tracked.reply.get("withdrawn") or (turn[0]["role"] == "USER" and turn[0].get("withdrawn")):
            tracked.apply("stop")
    return _add_other_outcomes(turn, tracker.calls)


class _Tracker(Generic[_Row]):
    """Follows the state of each tool call as the rows of a turn are added."""

    def __init__(self, approved_key: str | None) -> None:
        self.calls: list[TrackedCall[_Row]] = []
        self._approved_key = approved_key
        self._current: list[tuple[Call, TrackedCall[_Row]]] = []
        """The last reply's calls, and any earlier ones that are still open."""
        self._by_key: dict[tuple[str | None, bool], deque[TrackedCall[_Row]]] = defaultdict(deque)
        """The calls, indexed by each key that a result may use and by whether they are withdrawn."""
        # The last row that started a tool, which identifies the current attempt.
        self._last_move: Mapping[str, Any] = {}

    def add(self, row: _Row) -> None:
        if row["role"] == "SYSTEM":
            self._add_note(row)
        elif row["role"] == "ASSISTANT":
            self._add_reply(row)
        else:
            self._add_results(row)

        if is_move(row):
            self._last_move = row

    def add_later_calls(self, row: _Row) -> None:
        """Process a row from a later turn, whose calls may supersede this turn's open calls."""
        open_calls = [(call, tracked) for call, tracked in self._current if tracked.state in OPEN]
        if not open_calls:
            return

        later_calls = [call for call, _ in _list_calls_in(row)]
        names = {call.name for call in later_calls}
        # Compute keys without a question id, to compare calls by tool and arguments alone.
        keys = {make_key("", call.name, call.arguments) for call in later_calls}
        for call, tracked in open_calls:
            if call.name in names:
                tracked.apply("same call" if make_key("", call.name, call.arguments) in keys else "same tool")

    def _add_note(self, row: _Row) -> None:
        """Apply a note such as `{"event": "wait", "of": <hash of a call's key>}`. Without `of`, any call matches."""
        note = _read_note(row)
        calls = [tracked for call, tracked in self._current if note.get("of") in (None, hash_call_key(call.key))]
        # Ignore "not run" reports from older attempts, since the latest attempt may be running the call.
        is_last_mover = read_attempt(row) == read_attempt(self._last_move)
        awaiting = [*filter(_awaits_result, calls)] if is_last_mover else []

        match note.get("event"):
            case "start" | "stop" as event:
                for tracked in calls:
                    tracked.apply(event)
            case "offer":
                for tracked in calls:
                    tracked.other_holders += 1
            # Calls without ids may share a key. Since they run in order, apply "wait" to the first and "skip" to the
            # last.
            case "wait" if awaiting:
                awaiting[0].apply("wait")
            case "skip" if awaiting:
                awaiting[-1].apply("skip")
            case _:
                pass

    def _add_reply(self, row: _Row) -> None:
        if self._current and _is_reply(row):
            for _, tracked in self._current:
                tracked.apply("reply")
            self._current = [(call, tracked) for call, tracked in self._current if tracked.state in OPEN]
        else:  # Even an interrupted reply may include calls that the SDK ran.
            self.add_later_calls(row)

        for call, result in _list_calls_in(row):
            tracked = TrackedCall(row, call, result, "done" if result else self._choose_first_state(row, call))
            self.calls.append(tracked)
            self._current.append((call, tracked))
            for key in {None, call.id, call.name}:  # None is the key for results that reference no call
                self._by_key[key, bool(row.get("withdrawn"))].append(tracked)

    def _choose_first_state(self, row: _Row, call: Call) -> State:
        if self._approved_key and self._approved_key == make_key(row.get("question", ""), call.name, call.arguments):
            return "resumed"
        return "running"

    def _add_results(self, row: _Row) -> None:
        """Attach each result to its call. Results without a matching call are listed on their own."""
        for nth, (key, result) in enumerate(_list_results_in(row)):
            is_given_up = result["content"] == GIVEN_UP
            if tracked := self._find_call(key):
                tracked.result = result
                tracked.apply("given up" if is_given_up else "result")
                continue

            is_repeated = nth > 0 and result is row  # Don't list a message twice if it answers several calls.
            follows_real_result = is_given_up and (key, False) in self._by_key
            if not is_repeated and not follows_real_result:
                self.calls.append(TrackedCall(result, None, result, "done"))

    def _find_call(self, key: str | None) -> TrackedCall[_Row] | None:
        """Return the call that a result with this key belongs to, in the order that `track_calls` describes."""
        fallback = None
        for is_withdrawn in (False, True):
            queue = self._by_key.get((key, is_withdrawn), deque())
            while queue and queue[0].state == "done":
                queue.popleft()

            for tracked in queue:
                if _awaits_result(tracked):
                    return tracked
                fallback = fallback or tracked
        return fallback


def _awaits_result(tracked: TrackedCall[_Row]) -> bool:
    return tracked.result is None and tracked.state not in NOT_RUN


def _is_reply(row: Mapping[str, Any]) -> bool:
    """Return whether this is a real reply from the model. Empty and unfinished replies do not advance the turn."""
    return row["role"] == "ASSISTANT" and (row["content"] != NO_WORDS or is_step(row)) and not is_unfinished(row)


def _read_note(row: Mapping[str, Any]) -> Mapping[str, Any]:
    note = json.loads(row.get("metadata") or "{}").get(STEP_NOTE) if row["role"] == "SYSTEM" else None
    return note if isinstance(note, dict) else {}


def _add_other_outcomes(turn: Sequence[_Row], calls: Sequence[TrackedCall[_Row]]) -> list[TrackedCall[_Row]]:
    """Close any open calls that were denied or whose result was erased, and add entries for erased calls."""
    denials = _find_denials(turn) if any(tracked.result is None for tracked in calls) else {}
    notes = {(erased.reply, erased.place): row for row in turn if (erased := read_erased_step(row))}

    # A note identifies its call by the reply's id and the call's index in that reply.
    next_places = Counter[str]()
    for tracked in calls:
        note = notes.pop((tracked.reply["id"], next_places[tracked.reply["id"]]), None)
        next_places[tracked.reply["id"]] += 1
        if tracked.result is None and (result := note or denials.get(tracked.call.id if tracked.call else "")):
            tracked.result = result
            tracked.apply("result")
    return [*calls, *(TrackedCall(note, None, note, "done") for note in notes.values())]


def _list_calls_in(row: _Row) -> list[tuple[Call, _Row | None]]:
    """Return the calls in a message. Each is paired with its result, if the same message contains it."""
    if row["role"] != "ASSISTANT" or not row.get("metadata"):
        return []
    metadata = json.loads(row["metadata"])
    finished = [(Call(**call), _make_result(row, outcome)) for call, outcome in list_finished(list_items(metadata))]
    return [*finished, *((call, None) for call in extract_waiting_calls(metadata))]


def _list_results_in(row: _Row) -> list[tuple[str | None, _Row]]:
    """Return the results in a tool message, each with its call's key, or None if it references no call."""
    if row["role"] != "TOOL" or read_erased_step(row):
        return []
    metadata = json.loads(row["metadata"] or "{}")
    items = list_items(metadata)
    if items and all(map(is_approval, items)):
        return []

    # Use the individual result parts if there are any. Otherwise, the message's text answers every call that it
    # references.
    results = [] if names_call(metadata) else [*filter(is_result, items)][:_MOST_CALL_IDS]
    if results:
        return [(get_key(result) or None, _make_result(row, read_outcome(result))) for result in results]
    keys = metadata[CALL_IDS] if isinstance(metadata.get(CALL_IDS), list) else [get_call_key(metadata)]
    return [(key if key is None else str(key), row) for key in keys[:_MOST_CALL_IDS]]


def _find_denials(turn: Sequence[_Row]) -> dict[str, _Row]:
    """Create a result for each call that the user denied. Vercel's SDK does not write one until its next run."""
    items = [(row, item) for row in turn for item in read_items(row)]
    call_ids = link_approvals(item for _, item in items)
    return {
        call_ids[str(item.get("approvalId"))]: _make_result(row, read_outcome(item))
        for row, item in items
        if is_denied(item) and str(item.get("approvalId")) in call_ids
    }


def _make_result(row: _Row, outcome: Outcome) -> _Row:
    metadata = json.dumps({FAILURE: outcome.failure})
    return cast("_Row", {**row, "role": "TOOL", "content": outcome.text, "metadata": metadata})


def _parse_item(metadata: Mapping[str, Any]) -> Mapping[str, Any]:
    """Parse the OpenAI Agents SDK item in a message's metadata, or return an empty mapping."""
    if metadata.get("format") == "openai-agents":
        with suppress(KeyError, TypeError, ValueError, RecursionError):
            if isinstance(item := json.loads(metadata["item"]), dict):
                return item
    return {}
