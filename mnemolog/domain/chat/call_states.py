"""The states of a tool call, and the events that change them. `steps.track_calls` reads the events from stored rows.

A call is "running" from the moment it is stored, because rows cannot show whether its program is still alive. An
*attempt* is one run of a turn, and a *note* is a hidden message without text.

| State      | The call                                                    |
|------------|-------------------------------------------------------------|
| running    | was handed to a program, and has no result                  |
| waiting    | waits for an approval                                       |
| resumed    | was started again after waiting                             |
| skipped    | was not begun by its attempt                                |
| unknown    | may have run, and is not offered again                      |
| superseded | was waiting when a later turn made the same call            |
| dropped    | was waiting when it was stopped                             |
| lapsed     | was skipped, and then stopped or left behind by the model   |
| done       | has its result                                              |

| Event                | Comes from                                                              |
|----------------------|-------------------------------------------------------------------------|
| result, given up     | a result; "given up" if its text is `GIVEN_UP`                          |
| wait, start, stop    | a note of that name; "stop" also from an edit or an undo                |
| skip                 | a note that the attempt which holds the call will not begin it          |
| reply                | the next reply in the call's own turn                                   |
| same tool, same call | a later turn's call of that tool, with other or with the same arguments |
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any, Literal

from mnemolog.domain.chat.bookkeeping import STEP_NOTE

State = Literal["running", "waiting", "resumed", "skipped", "unknown", "superseded", "dropped", "lapsed", "done"]
Event = Literal["result", "given up", "wait", "skip", "start", "reply", "same tool", "same call", "stop"]

ATTEMPT = "mnemolog.attempt"
"""The metadata key that records which attempt stored a step or note."""
GIVEN_UP = "outcome unknown: this call may have taken effect, so it is not run again. Tell the user."
"""A placeholder result that a real one can still replace. It is stored, so its text must never change."""

_ALWAYS: Mapping[Event, State] = {"result": "done", "given up": "unknown"}
# The next state for each state and event. Unlisted events leave the state unchanged.
_TABLE: Mapping[State, Mapping[Event, State]] = {
    "running": {
        **_ALWAYS,
        "wait": "waiting",
        "skip": "skipped",
        "reply": "unknown",
        "same tool": "unknown",
        "same call": "unknown",
        "stop": "unknown",
    },
    "waiting": {**_ALWAYS, "start": "resumed", "same call": "superseded", "stop": "dropped"},
    "resumed": {
        **_ALWAYS,
        "wait": "waiting",
        "skip": "waiting",
        "reply": "unknown",
        "same call": "unknown",
        "stop": "unknown",
    },
    "skipped": {
        **_ALWAYS,
        "start": "running",
        "reply": "lapsed",
        "same tool": "lapsed",
        "same call": "lapsed",
        "stop": "lapsed",
    },
    "unknown": {**_ALWAYS, "wait": "waiting"},
    "superseded": _ALWAYS,
    "dropped": _ALWAYS,
    "lapsed": _ALWAYS,
    "done": {},
}
OPEN = frozenset({"running", "waiting", "resumed", "skipped"})
"""The states of tool calls that are still open, and are handed to the program on a retry."""
NOT_BEGUN = frozenset({"skipped", "lapsed"})
"""The states of calls that the last attempt ended without starting."""
NOT_RUN = NOT_BEGUN | {"waiting", "superseded", "dropped"}
"""The states of calls that have not run, including those that were waiting for approval."""


def advance(state: State, event: Event) -> State:
    """Return a call's state after an event."""
    return _TABLE[state].get(event, state)


def make_note(event: str, call_key: str | None = None) -> dict[str, Any]:
    """Return the metadata for a note that records an event for one call, or for all open calls."""
    target = {} if call_key is None else {"of": hash_call_key(call_key)}
    return {STEP_NOTE: {"event": event, **target}}


def hash_call_key(call_key: str) -> str:
    """Hash a call's key for use in a note. Notes outlive erased calls, so they must not contain ids or tool names."""
    return hashlib.sha256(call_key.encode(errors="replace")).hexdigest()[:16]


def make_key(question_id: str, name: str, arguments: str) -> str:
    """Return a call's idempotency key. Payment providers store it, so the formula must never change."""
    try:
        action = json.dumps([question_id, name, parse_arguments(arguments)], sort_keys=True)
    except RecursionError:
        action = json.dumps([question_id, name, arguments])
    return hashlib.sha256(action.encode()).hexdigest()[:32]


def parse_arguments(arguments: str) -> Any:
    """Parse a call's arguments, or return the text if it is not JSON. Empty text means no arguments."""
    try:
        return json.loads(arguments or "{}")
    except (ValueError, RecursionError):
        return arguments
