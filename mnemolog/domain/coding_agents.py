"""What the hooks of coding agents and the import of their transcripts agree on, so that nothing is stored twice."""

from __future__ import annotations

import re
from typing import NamedTuple

from mnemolog.domain.masking import mask_secrets

PROJECT_PREFIX = "project:"
"""How the names of the agents begin under which hooks store conversations."""
_LONGEST_CHARACTERS = 100_000
_MOST_UNCLOSED = 20
"""Looking for the end of a tag reads the rest of the text, so it may fail only so often."""
_WRAPPER = re.compile(
    r"(?:^|(?<=</bash-stdout>)|(?<=</bash-input>))[ \t]{0,40}"
    r"<(system-reminder|command-(?:name|message|args|contents)|task-notification"
    r"|(?:local-command-|ide_|bash-)[a-z_]{1,30})>|^\[Request interrupted by user[^\]\n]{0,40}\]",
    re.MULTILINE,
)
_EDITOR_REQUEST = re.compile(r"^## My request( for Codex)?:\r?$", re.MULTILINE)
_OTHER_SENDER = re.compile(
    r"<(?:task-notification|cross-session-message|teammate-message)[ >]"
    r"|\[(?:SYSTEM NOTIFICATION|SCHEDULED TASK|[^\]\n]{0,60}NOT USER INPUT)"
    r"|(?:Another Claude|A peer) session sent a message"
    # Codex sends the prompts of its own commands and chores as the person's.
    r"|Generate a file named AGENTS\.md that serves as a contributor guide"
    r"|Review the (?:current )?code changes [^\n]{0,1000}(?i:provide) prioritized(?:, actionable)? findings\.\Z"
    r"|## Memory Writing Agent|Analyze this rollout and produce JSON|Generate a concise, single-line task title"
    r"|Side conversation boundary\.|# AGENTS\.md instructions"
)
_OPENING_TAG = re.compile(r"<([a-z][a-z_-]{0,60})((?: [^<>]{0,1000})?)>")
_ENVELOPE_NAME = re.compile(r"[_-](?:message|notification|event|reminder|context|prompt|task|aborted|command|action)$")
_SENDER_ATTRIBUTE = re.compile(r" (?:from|sender|source)\w{0,20}=")
_RULE_ORDER = re.compile(r"(remember|forget)[ \t]{0,3}[:\uff1a]", re.IGNORECASE)


class RuleOrder(NamedTuple):
    """A prompt about rules. The `verb` is "remember", "forget" or "list"."""

    verb: str
    text: str


def parse_rule_order(prompt: str) -> RuleOrder | None:
    """Return what a typed prompt asks of the rules, if anything. Without a word, it asks for their list."""
    if (order := _RULE_ORDER.match(prompt)) is None:
        return None
    text = prompt[order.end() :].strip()
    return RuleOrder(order[1].lower() if any(map(str.isalnum, text)) else "list", text)


def extract_typed(prompt: str) -> str:
    """Return what the person has typed of a prompt; "" if it comes from a program or from another agent."""
    prompt = prompt.strip()
    # An editor puts its tabs and its selection before the person's words, and the selection may have such a heading.
    headings = [heading for heading in _EDITOR_REQUEST.finditer(prompt) if heading[1] or _is_from_editor(prompt)]
    typed = strip_injected(prompt[headings[-1].end() :] if headings else prompt)
    return "" if _OTHER_SENDER.match(prompt) or _OTHER_SENDER.match(typed) or _is_envelope(typed) else typed


def strip_injected(text: str) -> str:
    """Return a text without what Claude Code has added, such as the editor's open file and its selection.

    A tag that is never closed was typed, and stays.
    """
    pieces = []
    unclosed_names = set()
    start = position = 0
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
    """Tell whether a text is one element that names its sender or its kind, as the agents keep adding new ones."""
    tag = _OPENING_TAG.match(text)
    if tag is None or not text.endswith(f"</{tag[1]}>"):
        return False
    return bool(_ENVELOPE_NAME.search(tag[1]) or _SENDER_ATTRIBUTE.search(tag[2]))


def prepare_text(text: str) -> str:
    """Return a prompt or an answer as a hook stores it: masked, and without the middle of a very long one."""
    # The round trip through UTF-16 joins surrogate pairs and replaces lone halves, which UTF-8 cannot store.
    # Masking comes before the cut, which could leave a part of a secret that no pattern recognises.
    text = mask_secrets(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")).strip()
    if len(text) <= _LONGEST_CHARACTERS:
        return text
    end = _LONGEST_CHARACTERS // 2 - 10
    return f"{text[:end]}\n[…]\n{text[-end:]}"
