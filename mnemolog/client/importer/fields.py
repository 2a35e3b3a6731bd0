"""Helpers shared by the readers: common field names, and builders for messages and conversations."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import sha256
from typing import Any

from mnemolog.client.importer.items import Account, Chat, ExportedMemory, ExportedMessage, Item, Skipped
from mnemolog.client.importer.times import parse_time
from mnemolog.domain.chat.coding_agents import parse_rule_order
from mnemolog.domain.chat.speech import ABOUT_RULES
from mnemolog.domain.text.masking import mask_secrets

Fields = Mapping[str, Any]
ROLE_FIELDS = ("role", "sender", "author", "from", "speaker")
TEXT_FIELDS = ("content", "text", "value", "message", "body", "parts")
USER_FIELDS = ("user_id", "userId", "user", "username", "person")
MORE_USER_FIELDS = ("user_email", "userEmail", "user_name", "userName", "owner_id", "owner_email")
"""Less common field names, which `guess_user` tries if a record has none of `USER_FIELDS`."""
EXPIRY_FIELDS = ("expiration_date", "expires_at", "expires", "expiresAt", "expiry", "valid_until")
TIME_FIELDS = (
    *("created_at", "create_time", "created", "timestamp", "time", "date", "at", "sent_at"),
    *("createdAt", "datetime", "ts"),
)
CHAT_FIELDS = ("conversation_id", "conversation", "session_id", "thread_id", "chat_id")
MORE_CHAT_FIELDS = ("conversationId", "sessionId", "threadId", "chatId", "session", "thread", "chat")
_ROLES = {
    **dict.fromkeys(("user", "human", "customer", "you"), "user"),
    **dict.fromkeys(
        ("assistant", "ai", "bot", "model", "agent", "gpt", "chatgpt", "claude", "bing", "bard", "gemini"), "assistant"
    ),
    **dict.fromkeys(("system", "developer"), "system"),
    **dict.fromkeys(("tool", "function"), "tool"),
}
_NON_SPEAKER_ROLES = {"info", "warning", "error", "observation", "function_call", "function_call_output", "tool_call"}
"""Roles used for log lines and tool steps. These are skipped without being reported as unknown."""
_TOOL_FIELDS = ("tool_calls", "toolCalls", "function_call")
_HIDDEN_PART_TYPES = ("thinking", "redacted_thinking", "reasoning", "tool_use", "tool_result")
SPEAKER_CHARACTERS = 40
_HASH_DIGITS = 12  # Stored keys contain these hashes, so changing this would make the next import create duplicates.
_REASONING = re.compile(r"\A\s*(?:<think>.*?</think>|<thinking>.*?</thinking>|:::thinking\b.*?:::)", re.DOTALL)
"""Matches reasoning at the start of an answer: `<think>`, `<thinking>` or `:::thinking` blocks."""


@dataclass(frozen=True, slots=True)
class Source:
    """Information about the file being read, such as its name and date format.

    `addresses` maps the export's account ids to email addresses.
    """

    stem: str
    day_first: bool | None = None
    addresses: Mapping[str, str] = field(default_factory=dict)

    def find_time(self, fields: Fields, names: Iterable[str] = TIME_FIELDS) -> str | None:
        """Return the timestamp from the first of these fields that has one. Raises Malformed."""
        times = (parse_time(fields[name], day_first=self.day_first) for name in names if name in fields)
        return next(filter(None, times), None)


def as_dict(value: object) -> dict[str, Any]:
    """Return the value if it is a dict, or else an empty dict."""
    return value if isinstance(value, dict) else {}


def as_list(value: object) -> list[Any]:
    """Return the value if it is a list, or else an empty list."""
    return value if isinstance(value, list) else []


def repair_text(text: str) -> str:
    """Replace lone surrogates, which are left behind when JavaScript truncates an emoji."""
    return text if text.isascii() else text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def hash_text(text: str) -> str:
    """Return a short hash of the text, used to identify items that have no id."""
    return sha256(repair_text(text).encode()).hexdigest()[:_HASH_DIGITS]


def make_hasher(prefix: str) -> Callable[[str], str]:
    """Return a function that computes `hash_text(prefix + text)`. The prefix is hashed only once."""
    prefix_digest = sha256(repair_text(prefix).encode())

    def hash_rest(text: str) -> str:
        digest = prefix_digest.copy()
        digest.update(repair_text(text).encode())
        return digest.hexdigest()[:_HASH_DIGITS]

    return hash_rest


def find_name(fields: Fields, *names: str) -> str:
    """Return the first of these fields that is a string or an integer, or "" if there is none."""
    values = (fields.get(name) for name in names)
    return next((repair_text(str(value)) for value in values if type(value) in {str, int} and str(value).strip()), "")


def guess_user(fields: Fields, *more_names: str) -> str:
    """Find a record's user in its metadata or in less common fields. This is the fallback for `USER_FIELDS`."""
    names = (*MORE_USER_FIELDS, *more_names)
    return find_name(fields, *names) or find_name(as_dict(fields.get("metadata")), "user_id", "userId")


def extract_text(content: object) -> str:
    """Return the visible text of a message's content.

    For example, "Hi", `[{"type": "text", "text": "Hi"}]` and `{"parts": ["Hi"]}` all give "Hi".
    """
    match content:
        case str():
            return repair_text(content)
        case list():
            return "\n".join(filter(None, map(extract_text, content)))
        case dict() if content.get("type") not in _HIDDEN_PART_TYPES and not content.get("thought"):
            return extract_text(content.get("parts") or content.get("text") or content.get("value"))
        case _:
            return ""


def strip_thoughts(answer: str) -> str:
    """Strip the leading reasoning block from an answer. Chat apps hide this block by default."""
    return _REASONING.sub("", answer).strip()


def find_role(fields: Fields) -> str | None:
    """Return the speaker's role as one of the four standard roles, or None if it is unknown."""
    author = find_name(as_dict(fields.get("author")), "role")
    return _ROLES.get((author or find_name(fields, *ROLE_FIELDS, "type")).strip().lower())


def parse_message(
    value: object, source: Source, clean: Callable[[str], str] | None = None
) -> ExportedMessage | Skipped:
    """Parse a message, or return the reason for skipping it.

    Readers for known products pass a `clean` function to strip the text. In that case, skipped messages are never
    reported as unrecognized.
    """
    fields = as_dict(value)
    role = find_role(fields)
    raw_text = next(filter(None, (extract_text(fields.get(name)) for name in TEXT_FIELDS)), "")
    text = clean(raw_text) if clean else raw_text

    if role is None or not text.strip():
        opens_turn = role == "user" and bool(raw_text.strip())
        return Skipped(opens_turn=opens_turn) if clean else explain_skip(fields, *ROLE_FIELDS, "type")

    # Ignore the metadata in exports from known products, because it only contains their internal data.
    metadata = None if clean else as_dict(fields.get("metadata")) or None
    return ExportedMessage(role, text, source.find_time(fields), find_name(fields, "name") or None, metadata, raw_text)


def explain_skip(fields: Fields, *role_fields: str) -> Skipped:
    """Explain why a record in an unknown format could not be read as a message."""
    role = find_role(fields)
    speaker = find_name(as_dict(fields.get("author")), "role", "name") or find_name(fields, *role_fields)
    has_parts = any(map(fields.get, _TOOL_FIELDS)) or any(as_list(fields.get(name)) for name in TEXT_FIELDS)

    # Expected skips, such as tool calls, have no cause. A skip with a cause may be reported as data loss.
    if role is not None:
        return Skipped(role=role, cause="no text") if role in {"user", "assistant"} and not has_parts else Skipped()
    if speaker.lower() in {*_NON_SPEAKER_ROLES, *_HIDDEN_PART_TYPES}:
        return Skipped()
    return Skipped(role=speaker[:SPEAKER_CHARACTERS], cause="unknown role" if speaker else "unknown form")


def build_chat(about: Fields, parsed: Sequence[ExportedMessage | Skipped], source: Source) -> Iterator[Item]:
    """Yield a conversation, along with counts of the messages that were skipped.

    A conversation without an id or title is named by a hash of its first message, which is stable across exports.
    """
    messages = [message for message in parsed if isinstance(message, ExportedMessage)]
    for skipped, count in Counter(item for item in parsed if isinstance(item, Skipped)).items():
        yield replace(skipped, count=count)
    if not messages:
        return

    identifier = find_name(about, *CHAT_FIELDS, "uuid", "id")
    title = find_name(about, "name", "title")
    first_message_hash = hash_text(f"{messages[0].role}\n{messages[0].text}")
    yield Chat(
        identifier or title or f"{source.stem}/{first_message_hash}",
        messages,
        "id" if identifier and not identifier.isdigit() else "guess",  # numeric ids are only unique within a file
        title or None,
        find_name(about, *USER_FIELDS),
        source.find_time(about, (*TIME_FIELDS, "update_time", "updated_at")),
    )


def build_transcript(about: Fields, parsed: Sequence[ExportedMessage | Skipped], source: Source) -> Iterator[Item]:
    """Yield a coding agent's conversation, masking secrets and flagging messages just as the hooks do."""
    for item in build_chat(about, list(_flag_rule_turns(parsed)), source):
        if isinstance(item, Chat):
            messages = [replace(message, text=mask_secrets(message.text)) for message in item.messages]
            yield replace(item, messages=messages, title=item.title and mask_secrets(item.title), transcript=True)
        else:
            yield item


def _flag_rule_turns(parsed: Iterable[ExportedMessage | Skipped]) -> Iterator[ExportedMessage | Skipped]:
    is_about_rules = False
    for item in parsed:
        if isinstance(item, Skipped):
            if item.opens_turn:
                is_about_rules = False
            yield item
            continue
        if item.role == "user":
            is_about_rules = parse_rule_order(item.text) is not None
        yield replace(item, metadata={ABOUT_RULES: True}) if is_about_rules else item


def assign_account(items: Iterable[Item], account_id: str, source: Source) -> Iterator[Item]:
    """Attach account details to the items, if the export has any."""
    has_several = len(source.addresses) > 1
    account = (
        Account(account_id, source.addresses.get(account_id, ""), has_several) if account_id or has_several else None
    )
    for item in items:
        yield replace(item, account=account) if isinstance(item, Chat | ExportedMemory) else item


def trace_branch(nodes: Mapping[str, Fields], last: str, *parent_fields: str) -> list[Fields]:
    """Return the path from a tree's root to the node `last`, oldest first."""
    branch: dict[str, Fields] = {}
    # The second condition stops the loop if a damaged export contains a cycle.
    while last in nodes and last not in branch:
        branch[last] = nodes[last]
        last = find_name(nodes[last], *parent_fields)
    return list(reversed(branch.values()))
