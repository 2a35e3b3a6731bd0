"""Mask secrets in text, based on what they look like.

    assignments     a name with a value: the less the name says, the more the value must look like a secret
    password_names  the words for a password in other languages
    shapes          what is a secret wherever it stands, such as a private key or the password in a URL
    values          what a value looks like: a placeholder, a chosen password, or random characters

All masking runs in linear time, even on hostile text. Hooks run it in a new process, where compiling a pattern costs
more than using it, so patterns are kept as strings and only compiled when a text needs them.
"""

from __future__ import annotations

from mnemolog.domain.text.masking.assignments import mask_assignments
from mnemolog.domain.text.masking.shapes import mask_shapes
from mnemolog.domain.text.masking.values import MASK

__all__ = ["MASK", "mask_secrets"]


def mask_secrets(text: str) -> str:
    """Replace the secrets in a text with `MASK`. This is idempotent."""
    masked = mask_assignments(mask_shapes(text))
    # Check again, because masking part of a value can change how it is judged.
    return text if masked == text else mask_assignments(masked)
