"""Read ChatGPT's `conversations.json`. Each conversation is a tree that includes edits and internal steps.

For example:

    {"title": "Tea", "current_node": "b", "mapping": {
        "a": {"parent": null, "message": {"author": {"role": "user"}, "content": {"parts": ["Hi"]}}},
        "b": {"parent": "a", "message": {"author": {"role": "assistant"}, "content": {"parts": ["Hello"]}}}}}
"""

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

_VISIBLE = (None, "text", "multimodal_text")  # the values of `content_type` that are imported
_WIDGET = re.compile("( ?)\ue200([^\ue200\ue201]*)\ue201")
"""Matches a citation, entity or link in an answer. Private-use characters delimit it and separate its arguments."""
_LEFTOVER = re.compile(
    " ?【[^【】†]{1,40}†[^【】]*】|[\ue200-\ue206]|:contentReference\\[oaicite:\\d+\\]\\{index=\\d+\\}"
)
"""Matches other citations, such as `【4†source】` and `:contentReference[oaicite:0]{index=0}`, and stray delimiters."""


def accepts(record: Fields) -> bool:
    """Return whether a record is a ChatGPT conversation."""
    return isinstance(record.get("mapping"), dict)


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the last active branch, unless the user asked ChatGPT not to remember the conversation."""
    if record.get("is_do_not_remember") or record.get("is_temporary_chat"):
        return iter([Skipped(cause="private")])

    nodes: dict[str, Fields] = {name: as_dict(node) for name, node in record["mapping"].items()}
    leaf_id = find_name(record, "current_node")
    if leaf_id not in nodes:
        leaf_id = _find_latest_leaf(nodes, source)

    messages = [as_dict(node["message"]) for node in trace_branch(nodes, leaf_id, "parent") if node.get("message")]
    return build_chat(record, [_parse_visible(message, source) for message in messages], source)


def _find_latest_leaf(nodes: dict[str, Fields], source: Source) -> str:
    parents = {find_name(node, "parent") for node in nodes.values()}
    leaves = [name for name in reversed(nodes) if name not in parents]
    return max(leaves, key=lambda name: source.find_time(as_dict(nodes[name].get("message"))) or "", default="")


def _parse_visible(message: Fields, source: Source) -> ExportedMessage | Skipped:
    is_visible = (
        find_role(message) in {"user", "assistant"}
        and message.get("recipient") in (None, "all")
        and message.get("channel") != "analysis"
        and as_dict(message.get("content")).get("content_type") in _VISIBLE
        and not as_dict(message.get("metadata")).get("is_visually_hidden_from_conversation")
    )
    return parse_message(message, source, _remove_widgets) if is_visible else Skipped()


def _remove_widgets(text: str) -> str:
    if text.isascii() and "oaicite" not in text:
        return text
    return _LEFTOVER.sub("", _WIDGET.sub(_render_widget, text))


def _render_widget(widget: re.Match[str]) -> str:
    """Return a widget's visible text: an entity's name, a link's title, or nothing for a citation."""
    # Group 1 is the space before the widget. The extra separator provides an empty argument if there is none.
    kind, argument, *_ = f"{widget[2]}\ue202".split("\ue202")
    if kind.endswith("entity"):
        # An entity's argument is a JSON list, whose second element is the name.
        with suppress(ValueError, IndexError):
            return widget[1] + extract_text(as_list(json.loads(argument))[1])
    return widget[1] + argument if kind in {"url", "link_title", "video"} else ""
