"""What the hooks of coding agents and the import of their transcripts agree on, so that nothing is stored twice."""

from __future__ import annotations

import re

from mnemolog.domain.masking import mask_secrets

PROJECT_PREFIX = "project:"
"""How the names of the agents begin under which hooks store conversations."""
_LONGEST_CHARACTERS = 100_000
_TAGS = r"system-reminder|(?:local-)?command-[a-z]+|ide_[a-z_]+|bash-std[a-z]+|task-notification"
_INJECTED = re.compile(
    rf"(?:^|(?<=</bash-stdout>))\s{{0,40}}<({_TAGS})>.*?(?:</\1>|\Z)|^\[Request interrupted by user[^\]\n]*\]",
    re.DOTALL | re.MULTILINE,
)


def strip_injected(text: str) -> str:
    """Return a text without what Claude Code has added, such as the editor's open file and its selection."""
    return _INJECTED.sub("", text).strip()


def prepare_text(text: str) -> str:
    """Return a prompt or an answer as a hook stores it: masked, and without the middle of a very long one."""
    # The round trip through UTF-16 joins surrogate pairs and replaces lone halves, which UTF-8 cannot store.
    # Masking comes before the cut, which could leave a part of a secret that no pattern recognises.
    text = mask_secrets(text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")).strip()
    if len(text) <= _LONGEST_CHARACTERS:
        return text
    end = _LONGEST_CHARACTERS // 2 - 10
    return f"{text[:end]}\n[…]\n{text[-end:]}"
