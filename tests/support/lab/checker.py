"""Check a recorded history against the guarantees in `docs/reference/guarantees.md`.

The checker uses none of mnemolog's code, so that a bug in the product cannot hide itself.
"""

from collections import Counter
from typing import NamedTuple


class Violation(NamedTuple):
    guarantee: int
    text: str


def find_violations(history, final):
    """Return each way in which the operations and the final state break a guarantee."""
    checks = [_check_answers, _check_appends, _check_reads, _check_register, _check_erasures, _check_follower]
    violations = [Violation(*found) for check in checks for found in check(history, final)]
    if final.audit_failure:
        violations.append(Violation(6, f"audit verify failed: {final.audit_failure}"))
    return violations


def _list_successes(history, *kinds):
    return [operation for operation in history if operation.kind in kinds and operation.result == "ok"]


def _check_answers(history, _final):
    for operation in history:
        if texts := [error.text for error in operation.errors if error.code == 500]:
            yield 10, f"a request ({operation.kind}) got a 500: {texts[0]}"
        if any(answer != operation.answers[0] for answer in operation.answers):
            yield 3, f"a repeated {operation.kind} got a different answer: {operation.answers}"
    if any(read.found for read in _list_successes(history, "foreign")):
        yield 8, "another tenant could read the data"


def _check_appends(history, final):
    for user, events in final.lists.items():
        if [number for number, _ in events] != list(range(len(events))):
            yield 1, f"the sequence numbers of {user} have a gap or a repeat"

        appends = [operation for operation in history if operation.kind == "append" and operation.user == user]
        may_be_stored = {append.value for append in appends if append.result != "failed"}
        for value, count in Counter(value for _, value in events).items():
            if count > 1:
                yield 2, f"the event {value} is stored {count} times"
            if value not in may_be_stored:
                yield 4, f"the event {value} is stored, although it was refused or never sent"

        acknowledged = _list_successes(appends, "append")
        for append in acknowledged:
            if (append.number, append.value) not in events:
                yield 9, f"the acknowledged event {append.value} is not stored as number {append.number}"
            if any(later.began > append.ended and later.number < append.number for later in acknowledged):
                yield 1, f"an append that began after the event {append.value} was acknowledged has a lower number"


def _check_reads(history, final):
    for user, events in final.lists.items():
        values = [value for _, value in events]
        operations = [operation for operation in history if operation.user == user]
        appends = _list_successes(operations, "append")
        for read in _list_successes(operations, "read", "replay"):
            if read.found != values[: len(read.found)]:
                yield 6, f"a {read.kind} of {user} is not a prefix of the final list"
            found = set(read.found)
            if missing := [append for append in appends if _is_due(append, read) and append.value not in found]:
                age = read.began - missing[0].ended
                yield 5, f"a {read.kind} lacks {len(missing)} events, acknowledged up to {age:.1f} s before it"


def _is_due(append, read):
    """Return whether a read must include an append."""
    return append.value == read.expected or (append.visible_at is not None and append.visible_at < read.began)


def _check_register(history, final):
    texts = dict(final.versions)
    if [number for number, _ in final.versions] != list(range(1, len(final.versions) + 1)):
        yield 1, "the register's versions have a gap or a repeat"

    swaps = [operation for operation in history if operation.kind == "swap" and operation.result != "failed"]
    possible_versions = {(swap.expected + 1, swap.value) for swap in swaps}
    for number, _ in set(final.versions) - possible_versions:
        yield 4, f"version {number} comes from a write that was refused, or that expected another version"

    acknowledged = _list_successes(swaps, "swap")
    for swap in acknowledged:
        if swap.number != swap.expected + 1 or texts.get(swap.number) != swap.value:
            yield 4, f"an acknowledged write of version {swap.number} was lost"
    for read in _list_successes(history, "get"):
        if read.value != texts.get(read.number):
            yield 6, f"a read returned a version {read.number} that is not in the register's history"
        if any(swap.ended < read.began and swap.number > read.number for swap in acknowledged):
            yield 5, f"a read returned version {read.number} after it had been overwritten"


def _check_erasures(history, final):
    erased_at = {erasure.user: erasure.ended for erasure in _list_successes(history, "erase")}
    for read in _list_successes(history, "look"):
        if read.found and (age := read.began - erased_at[read.user]) > 0:
            yield 7, f"a read returned a user's data {age:.1f} s after the erasure"
    for user, count in final.erased.items():
        if count:
            yield 7, f"the erased user {user} is still in the service"
        if user in final.followed_texts:
            yield 7, f"the erased user {user} is still in the follower's copy"


def _check_follower(_history, final):
    for user, events in final.lists.items():
        if (followed := sorted(final.followed_lists.get(user, ()))) != events:
            yield 6, f"the follower's {len(followed)} events of {user} differ from the service's {len(events)}"
    if final.versions and final.versions[-1][1] not in final.followed_texts:
        yield 6, "the follower's copy of the register differs from the service's"
