"""History: one entry for each fact, with what it changed.

1. Entries are ordered by slot and ordinal. Everything that one question concerns is in one slot.
2. An erased fact still has an entry, made from its `Erased`: stream, version, subject and ordinal, who erased it and
   when. Its own time and command are known only if the command was still in the window at that time. A fact that is
   hidden and waits for its erasure is shown as erased, too.
3. A change has a field's name, and its value before and after. Fields inside a caller's JSON object are named by their
   path.

`lines` formats entries as text, with differences in place of whole values.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from mnemolog.audit.past.being_erased import Attribution, HidingReader
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased, Took
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.schema import dump_given
from mnemolog.domain.values.streams import fact_key, own_id
from mnemolog.domain.values.times import from_text, to_text

_OWNED = {"agent", "invoker"}
_HIDDEN = ("secret_sha256", "token_sha256")


@dataclass(frozen=True, slots=True)
class Change:
    """A change of one field.

    `new`: the field did not exist, and `before` is None. `gone`: it was removed, and `after` is None.
    """

    field: str
    before: Any
    after: Any
    new: bool
    gone: bool = False

    def to_json(self) -> dict[str, Any]:
        """Return the change as JSON values, without `before` if the field is new, without `after` if it was removed."""
        before = {} if self.new else {"before": self.before}
        return {"field": self.field} | before | ({} if self.gone else {"after": self.after})


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    """The entry of one fact, whether it still exists or was erased.

    `position` is the position of its command (`epoch:offset`). Time, actor, command and position are None where the
    erasure did not keep them. `erased` says who erased the fact; `took` is how many facts it erased itself.
    """

    stream: str
    version: int
    slot: int
    ordinal: int
    subject: str
    what: str
    position: str | None
    time: int | None
    actor: str | None
    command: str | None
    changes: tuple[Change, ...] = ()
    erased: Attribution | None = None
    took: int = 0

    def to_json(self) -> dict[str, Any]:
        """Return the entry as JSON values, with times as ISO-8601."""
        told: dict[str, Any] = {
            "stream": self.stream,
            "version": self.version,
            "slot": self.slot,
            "ordinal": self.ordinal,
            "subject": self.subject,
            "what": self.what,
            "position": self.position,
            "time": None if self.time is None else to_text(self.time),
            "actor": self.actor,
            "command": self.command,
            "changes": [change.to_json() for change in self.changes],
        }
        if self.erased is not None:
            by = self.erased
            told["erased"] = {"time": to_text(by.time), "actor": by.actor, "command": by.command}
        if self.took:
            told["took"] = self.took
        return told


def history(records: Iterable[FactRecord], hiding: HidingReader | None = None) -> list[HistoryEntry]:
    """Return the entries of these facts, and of the facts that they erased, ordered by slot and ordinal.

    What `hiding` reports as being erased is shown as erased. Raises Malformed for a fact of an unknown type.
    """
    facts = [decode_fact(record, linked=False) for record in records]
    hidden = {} if hiding is None else hiding.among(facts)
    entries: list[HistoryEntry] = []
    known: dict[tuple[str, str], dict[str, Any]] = {}
    there = {(fact.stream, fact.version) for fact in facts}
    for fact in sorted(facts, key=lambda fact: (fact.slot, fact.ordinal)):
        if by := hidden.get(fact_key(fact.stream, fact.version)):
            at = (fact.stream, fact.version, fact.slot, fact.ordinal, fact.subject, "erased-fact")
            entries.append(HistoryEntry(*at, str(fact.source), fact.time, None, fact.command, erased=by))
            continue
        entries.append(_make_entry(fact, known))
        if isinstance(fact.payload, Erased):
            by = Attribution(fact.time, fact.actor, fact.command)
            took = fact.payload.took
            entries += [_make_erased_entry(fact, one, by) for one in took if (fact.stream, one.version) not in there]
    return sorted(entries, key=lambda entry: (entry.slot, entry.ordinal))


def select_owned_facts(records: Sequence[FactRecord], agent: str, invoker: str) -> tuple[list[FactRecord], int]:
    """Return those of a slot's facts that belong to an owner's streams, and the number of streams of unknown owner.

    When a stream is erased completely, nothing is kept from which its owner could be guessed.
    """
    owners: dict[str, bool] = {}
    ended: set[str] = set()
    for record in records:
        fact = decode_fact(record, linked=False)
        said = dump_given(fact.payload)
        if said.keys() >= _OWNED:
            owners[fact.stream] = (said["agent"], said["invoker"]) == (agent, invoker)
        elif isinstance(fact.payload, Erased):
            ended.add(fact.stream)
    mine = [record for record in records if owners.get(record.headers["stream"])]
    return mine, len(ended - owners.keys())


def _make_entry(fact: Fact, known: dict[tuple[str, str], dict[str, Any]]) -> HistoryEntry:
    took = len(fact.payload.took) if isinstance(fact.payload, Erased) else 0
    changes: tuple[Change, ...] = ()
    if not took:
        said = _flatten_fields({name: value for name, value in dump_given(fact.payload).items() if name not in _HIDDEN})
        before = known.setdefault((fact.stream, _name_entity(fact, said)), {})
        changes = tuple(_list_changes(before, said))
        _merge(before, said)
    return HistoryEntry(
        fact.stream,
        fact.version,
        fact.slot,
        fact.ordinal,
        fact.subject,
        _shorten_type(fact.payload.TYPE),
        str(fact.source),
        fact.time,
        fact.actor,
        fact.command,
        changes,
        took=took,
    )


def _make_erased_entry(fact: Fact, took: Took, by: Attribution) -> HistoryEntry:
    time = None if took.time is None else from_text(took.time)
    at = (fact.stream, took.version, fact.slot, took.ordinal, took.subject, "erased-fact")
    return HistoryEntry(*at, None, time, None, took.command, erased=by)


def _name_entity(fact: Fact, said: Mapping[str, Any]) -> str:
    """Return what a fact changes within its stream: its subject, but for credentials, which all share one subject."""
    named = next((said[one] for one in ("client", "token", "key") if one in said), None)
    named = named if fact.subject == "access" else None
    return fact.subject if named is None else f"{fact.payload.TYPE.split('-')[0]}/{named}"


def _list_changes(before: Mapping[str, Any], said: Mapping[str, Any]) -> Iterator[Change]:
    for name, value in said.items():
        if name not in before:
            yield Change(name, None, value, new=True)
        elif before[name] != value:
            yield Change(name, before[name], value, new=False)
    for name, value in before.items():
        # A JSON object is replaced whole: fields that are not in the new one were removed.
        root = name.partition(".")[0]
        if name not in said and (root in said or any(other.startswith(f"{root}.") for other in said)):
            yield Change(name, value, None, new=False, gone=True)


def _merge(before: dict[str, Any], said: Mapping[str, Any]) -> None:
    roots = {name.partition(".")[0] for name in said}
    for name in [name for name in before if name.partition(".")[0] in roots]:
        del before[name]
    before.update(said)


def _flatten_fields(fields: Mapping[str, Any], above: str = "") -> dict[str, Any]:
    """Return the fields, with those inside JSON objects named by their path."""
    flat: dict[str, Any] = {}
    for name, value in fields.items():
        if isinstance(value, dict) and value:
            flat |= _flatten_fields(value, f"{above}{name}.")
        else:
            flat[above + name] = value
    return flat


def _shorten_type(kind: str) -> str:
    return kind.split(".")[1]


def kind_of_entry(entry: HistoryEntry) -> str:
    """Return the subject of an entry, or "" if it is the stream itself."""
    return entry.subject if entry.subject != own_id(entry.stream) else ""


_WIDTH = 100
_CONTEXT = 20
_LONG_CHARACTERS = 60


def lines(entry: HistoryEntry) -> Iterator[str]:
    """Yield an entry as lines of text: position, time, stream, type and actor; then one line for each change."""
    about = kind_of_entry(entry)
    what = f"{entry.what} {about}".rstrip()
    position = entry.position or "-"
    time = "" if entry.time is None else to_text(entry.time)
    head = f"{position:>10}  {time:27}  {entry.stream}@{entry.version}  {what}"
    if entry.erased is not None:
        by = entry.erased
        yield f"{head}  erased {to_text(by.time)} by {by.actor} (command {by.command})"
        return
    yield f"{head}  by {entry.actor} (command {entry.command})"
    if entry.took:
        yield f"{'':41}takes {entry.took} fact{'s' if entry.took > 1 else ''}"
    for change in entry.changes:
        yield f"{'':41}{describe_change(change)}"


def describe_change(change: Change) -> str:
    """Return a change as one line. Of two long texts, it shows only the part that differs."""
    if change.new:
        return f"{change.field}: {_clip_value(change.after)}"
    if change.gone:
        return f"{change.field}: {_clip_value(change.before)} → gone"
    before = change.before
    after = change.after
    if isinstance(before, str) and isinstance(after, str):
        before, after = _trim_common_ends(before, after)
    return f"{change.field}: {_clip_value(before)} → {_clip_value(after)}"


def _trim_common_ends(before: str, after: str) -> tuple[str, str]:
    """Return two texts without their common beginning and end, except for a few characters of context."""
    if max(len(before), len(after)) <= _LONG_CHARACTERS:
        return before, after
    least = min(len(before), len(after))
    start = next((n for n in range(least) if before[n] != after[n]), least)
    end = next((n for n in range(least - start) if before[-1 - n] != after[-1 - n]), least - start)
    left = max(0, start - _CONTEXT)
    right = max(0, end - _CONTEXT)
    return tuple(  # type: ignore[return-value]
        ("…" if left else "") + text[left : len(text) - right] + ("…" if right else "") for text in (before, after)
    )


def _clip_value(value: Any) -> str:
    text = canonical_json.text(value)
    return text if len(text) <= _WIDTH else text[: _WIDTH - 1] + "…"
