"""Conventions shared by coding-agent hooks and the transcript importer, so that nothing is stored twice."""

from __future__ import annotations

import re
from typing import NamedTuple

from mnemolog.domain.text.masking import mask_secrets

PROJECT_PREFIX = "project:"
"""The prefix of the agent names under which hooks store conversations."""
_LONGEST_CHARACTERS = 100_000
_MOST_UNCLOSED = 20
"""Limits the searches for missing closing tags, because each one scans the rest of the text."""

# Matches the text that Claude Code injects at the start of a line. This is either a tag such as `<system-reminder>`,
# whose name is captured, or `[Request interrupted by user]`.
_WRAPPER = re.compile(
    r"(?:^|(?<=</bash-stdout>)|(?<=</bash-input>))[ \t]{0,40}"
    r"<(system-reminder|command-(?:name|message|args|contents)|task-notification"
    r"|(?:local-command-|ide_|bash-)[a-z_]{1,30})>|^\[Request interrupted by user[^\]\n]{0,40}\]",
    re.MULTILINE,
)
# The heading that editors put before the typed text: `## My request for Codex:`.
_EDITOR_REQUEST = re.compile(r"^## My request(?P<codex> for Codex)?:\r?$", re.MULTILINE)
# Matches the start of a prompt that was not typed by a user.
_OTHER_SENDER = re.compile(
    r"<(?:task-notification|cross-session-message|teammate-message)[ >]"
    r"|\[(?:SYSTEM NOTIFICATION|SCHEDULED TASK|[^\]\n]{0,60}NOT USER INPUT)"
    r"|(?:Another Claude|A peer) session sent a message"
    # Codex sends the prompts of its built-in commands and background tasks as user messages.
    r"|Generate a file named AGENTS\.md that serves as a contributor guide"
    r"|Review the (?:current )?code changes [^\n]{0,1000}(?i:provide) prioritized(?:, actionable)? findings\.\Z"
    r"|## Memory Writing Agent|Analyze this rollout and produce JSON|Generate a concise, single-line task title"
    r"|Side conversation boundary\.|# AGENTS\.md instructions"
)

# These patterns recognise tags such as `<agent-message from="planner">`.
_OPENING_TAG = re.compile(r"<([a-z][a-z_-]{0,60})((?: [^<>]{0,1000})?)>")
_ENVELOPE_NAME = re.compile(r"[_-](?:message|notification|event|reminder|context|prompt|task|aborted|command|action)$")
_SENDER_ATTRIBUTE = re.compile(r" (?:from|sender|source)\w{0,20}=")
_RULE_ORDER = re.compile(r"(remember|forget)[ \t]{0,3}[:\uff1a]", re.IGNORECASE)  # `remember:`, also with a wide colon


class RuleOrder(NamedTuple):
    """A prompt that manages rules. `verb` is "remember", "forget" or "list"."""

    verb: str
    text: str


def parse_rule_order(prompt: str) -> RuleOrder | None:
    """Parse a `remember:` or `forget:` prompt, or return None. If no words follow, the verb is "list"."""
    if (order := _RULE_ORDER.match(prompt)) is None:
        return None
    text = prompt[order.end() :].strip()
    return RuleOrder(order[1].lower() if any(map(str.isalnum, text)) else "list", text)


def extract_typed(prompt: str) -> str:
    """Return the part of a prompt that the user typed, or "" if it came from a program or another agent."""
    prompt = prompt.strip()
    # The typed text follows the editor's last heading. Earlier matches may be part of the user's selected text.
    headings = [heading for heading in _EDITOR_REQUEST.finditer(prompt) if heading["codex"] or _is_from_editor(prompt)]
    typed = strip_injected(prompt[headings[-1].end() :] if headings else prompt)

    is_from_program = _OTHER_SENDER.match(prompt) or _OTHER_SENDER.match(typed) or _is_envelope(typed)
    return "" if is_from_program else typed


def strip_injected(text: str) -> str:
    """Remove the blocks that Claude Code injects into a prompt, such as the editor's open file and selection.

    Unclosed tags are assumed to be typed by the user, and are kept.
    """
    pieces = []
    unclosed_names = set()
    start = position = 0  # the start of the kept text, and of the next search

    while wrapper := _WRAPPER.search(text, position):
        position = wrapper.end()
        if name := wrapper[1]:
            if name in unclosed_names or (closing := text.find(f"</{name}>", position)) < 0:
                unclosed_names.add(name)
                if len(unclosed_names) > _MOST_UNCLOSED:
                    break
                continue
            position = closing + len(f"</{name}>")
        pieces.append(text[start : wrapper.start()].removesuffix("\n"))
        start = position

    return "".join([*pieces, text[start:]]).strip()


def _is_from_editor(prompt: str) -> bool:
    return prompt.startswith(("# Context from my IDE", "# Files mentioned by the user"))


def _is_envelope(text: str) -> bool:
    """Return whether a text is one XML element that wraps a message from another sender.

    This is a heuristic, because coding agents keep introducing new tags.
    """
    tag = _OPENING_TAG.match(text)
    if tag is None or not text.endswith(f"</{tag[1]}>"):
        return False
    return bool(_ENVELOPE_NAME.search(tag[1]) or _SENDER_ATTRIBUTE.search(tag[2]))


def prepare_text(text: str) -> str:
    """Prepare a prompt or an answer for storage: mask secrets, and cut the middle out of a very long text."""
    # The round trip through UTF-16 joins surrogate pairs and replaces lone surrogates, which UTF-8 cannot store. Mask
    # before truncating, because a truncated secret may no longer match any pattern.
    text = mask_secrets(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")).strip()
    if len(text) <= _LONGEST_CHARACTERS:
        return text
    kept_length = _LONGEST_CHARACTERS // 2 - 10  # Keep this much from each end, leaving room for the ellipsis.
    return f"{text[:kept_length]}\n[…]\n{text[-kept_length:]}"
