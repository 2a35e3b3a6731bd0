"""ChatGPT's `conversations.json`: each conversation is a tree of all edits, with the model's internal steps."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    as_list,
    build_chat,
    extract_text,
    find_name,
    find_role,
    parse_message,
    trace_branch,
)
from mnemolog.client.importer.items import ExportedMessage, Item, Skipped

_VISIBLE = (None, "text", "multimodal_text")
_MARK = re.compile("( ?)\ue200([^\ue200\ue201]*)\ue201")
_LEFTOVER = re.compile(
    " ?【[^【】†]{1,40}†[^【】]*】|[\ue200-\ue206]|:contentReference\\[oaicite:\\d+\\]\\{index=\\d+\\}"
)


def accepts(record: Fields) -> bool:
    """Tell whether a record is such a tree."""
    return isinstance(record.get("mapping"), dict)


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the branch that was shown last, unless the person has asked ChatGPT not to remember the conversation."""
    if record.get("is_do_not_remember") or record.get("is_temporary_chat"):
        return iter([Skipped(cause="private")])
    nodes = {name: as_dict(node) for name, node in record["mapping"].items()}
    leaf_id = find_name(record, "current_node")
    if leaf_id not in nodes:
        parents = {find_name(node, "parent") for node in nodes.values()}
        leaves = [name for name in reversed(nodes) if name not in parents]
        leaf_id = max(leaves, key=lambda name: source.find_time(as_dict(nodes[name].get("message"))) or "", default="")
    messages = [as_dict(node["message"]) for node in trace_branch(nodes, leaf_id, "parent") if node.get("message")]
    return build_chat(record, [_parse_visible(message, source) for message in messages], source)


def _parse_visible(message: Fields, source: Source) -> ExportedMessage | Skipped:
    is_visible = (
        find_role(message) in {"user", "assistant"}
        and message.get("recipient") in (None, "all")
        and message.get("channel") != "analysis"
        and as_dict(message.get("content")).get("content_type") in _VISIBLE
        and not as_dict(message.get("metadata")).get("is_visually_hidden_from_conversation")
    )
    return parse_message(message, source, _remove_marks) if is_visible else Skipped()


def _remove_marks(text: str) -> str:
    if text.isascii() and "oaicite" not in text:
        return text
    return _LEFTOVER.sub("", _MARK.sub(_render_mark, text))


def _render_mark(mark: re.Match[str]) -> str:
    """Return the words that were shown for a mark: an entity's name, a link's title, nothing for a citation."""
    kind, argument, *_ = f"{mark[2]}\ue202".split("\ue202")
    if kind.endswith("entity"):
        with suppress(ValueError, IndexError):
            return mark[1] + extract_text(as_list(json.loads(argument))[1])
    return mark[1] + argument if kind in {"url", "link_title", "video"} else ""
