"""Read Gemini CLI's sessions in `~/.gemini/tmp`: either one JSON object, or a header and one line per change.

For example:

    {"sessionId": "s", "projectHash": "9f2c", "startTime": "2026-05-04T08:30:00Z"}
    {"id": "a", "type": "user", "content": [{"text": "Hi"}]}
    {"$set": {"summary": "Tea"}}
    {"$rewindTo": "a"}
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    as_list,
    build_chat,
    extract_text,
    find_name,
    parse_message,
)
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped

PROMPT_LOG = "logs.json"
"""A file next to the `chats` folder that duplicates the prompts with different timestamps."""
_ROLES = {"user": "user", "gemini": "assistant"}
_FILE_CONTENTS = "\n--- Content from referenced files ---"
_CONTEXTS = ("<session_context>", "<hook_context>")
_SUMMARY_REPLY = "Got it. Thanks for the additional context!"
"""The fixed reply that Gemini CLI puts after a summary of the history."""


def begins(record: Fields) -> bool:
    """Return whether a record is a session, or its header."""
    return "sessionId" in record and "projectHash" in record


def find_chat(record: Fields) -> str | None:
    """Return a constant key (""), because all lines of a session belong to one group."""
    del record
    return ""


def read_rows(rows: Sequence[Fields], source: Source) -> Iterator[Item]:
    """Yield each session as the user saw it."""
    starts = [number for number, row in enumerate(rows) if begins(row)]
    for start, end in zip(starts, [*starts[1:], len(rows)], strict=True):
        header, messages = _replay(rows[start:end])
        if header.get("kind") == "subagent":  # A subagent's prompts are not written by the user.
            yield Skipped(len(messages), cause="subagent")
            continue
        chat = {"id": header["sessionId"], "title": header.get("summary"), "created": header.get("startTime")}
        yield from build_chat(chat, [_parse_visible(message, source) for message in messages], source)


def _replay(rows: Sequence[Fields]) -> tuple[Fields, list[Fields]]:
    """Apply all changes, and return the header and messages. A line with a repeated id replaces the earlier message."""
    header: Fields = {}
    transcript = _Transcript()

    for row in rows:
        if "$rewindTo" in row:
            transcript.rewind(find_name(row, "$rewindTo"))
        elif "$patch" in row:
            transcript.forget({str(name) for name in as_list(as_dict(row["$patch"]).get("removeIds"))})
        elif "id" in row and not begins(row):
            transcript.messages[find_name(row, "id")] = row
        else:
            change = row if begins(row) else as_dict(row.get("$set"))
            header = {**header, **change}
            if "messages" in change:
                history = map(as_dict, as_list(change["messages"]))
                transcript.set_history(
                    {find_name(message, "id") or str(index): message for index, message in enumerate(history)}
                )

    return header, list(transcript.messages.values())


class _Transcript:
    """Tracks the messages that the user saw, by id, while Gemini CLI rewrites the model's history."""

    def __init__(self) -> None:
        self.messages: dict[str, Fields] = {}
        self._forgotten: set[str] = set()
        """The ids of messages that left the model's history but remain in the transcript."""

    def rewind(self, first: str) -> None:
        while self.messages and self.messages.popitem()[0] != first:
            pass

    def set_history(self, history: dict[str, Fields]) -> None:
        for name, message in history.items():
            self.messages.setdefault(name, message)
        self.forget(self.messages.keys() - history.keys())

    def forget(self, names: set[str]) -> None:
        """Record that messages left the model's history. Only those at the end are removed from the transcript."""
        names = (names & self.messages.keys()) - self._forgotten
        while self.messages and next(reversed(self.messages)) in names:
            names.remove(self.messages.popitem()[0])
        if names:
            self._merge_copies(names)
            self._forgotten |= names & self.messages.keys()

    def _merge_copies(self, removed: set[str]) -> None:
        """Deduplicate rewritten messages, keeping the originals under the new ids.

        Gemini CLI often writes the retained messages again, with new ids and timestamps.
        """
        # Compare messages by type and text. Only those after the last removed message can be copies.
        originals = defaultdict(list)
        later_messages: list[tuple[str, tuple[str, str]]] = []
        for message_id, message in self.messages.items():
            text = _clean_text(extract_text(message.get("content"))).strip()
            if message_id in removed:
                originals[find_name(message, "type"), text].append(message_id)
                later_messages = []
            elif text:
                later_messages.append((message_id, (find_name(message, "type"), text)))

        # Map each original's id to its copy's id, pairing equal messages from the end.
        copies = {
            originals[content].pop(): message_id
            for message_id, content in reversed(later_messages)
            if originals[content]
        }
        # Require most messages to match, because a few matches may be genuine repeats.
        if 2 * len(copies) > len(later_messages):
            copy_ids = set(copies.values())
            self.messages = {
                copies.get(message_id, message_id): message
                for message_id, message in self.messages.items()
                if message_id not in copy_ids
            }


def _clean_text(text: str) -> str:
    is_for_the_model = text.lstrip().startswith(_CONTEXTS) or text == _SUMMARY_REPLY or _is_summary(text)
    return "" if is_for_the_model else text.partition(_FILE_CONTENTS)[0]


def _is_summary(text: str) -> bool:
    return "<state_snapshot>" in text and text.rstrip("`\n ").endswith("</state_snapshot>")


def _parse_visible(message: Fields, source: Source) -> ExportedMessage | Skipped:
    role = _ROLES.get(find_name(message, "type"))
    if role is None:
        return Skipped()
    content = message.get("displayContent") or message.get("content")
    fields = {"role": role, "content": content, "timestamp": message.get("timestamp")}
    return parse_message(fields, source, _clean_text)
