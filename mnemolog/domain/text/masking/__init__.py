"""Mask the secrets in a text, by their form.

    assignments     a name with a value: the less the name says, the more the value must look like a secret
    password_names  the words for a password in other languages
    shapes          what is a secret wherever it stands, such as a private key or the password in a URL
    values          what a value looks like: a placeholder, a chosen password, or random characters

All masking takes linear time, even on hostile text. A hook runs it in a new process, where compiling a pattern costs
more than using it. So patterns are kept as strings, and `re` compiles only those that a text needs.
"""

from __future__ import annotations

from mnemolog.domain.text.masking.assignments import mask_assignments
from mnemolog.domain.text.masking.shapes import mask_shapes
from mnemolog.domain.text.masking.values import MASK

__all__ = ["MASK", "mask_secrets"]


def mask_secrets(text: str) -> str:
    """Return a text with `MASK` in place of its secrets. Masking it again changes nothing."""
    masked = mask_assignments(mask_shapes(text))
    # A value that contained a secret is judged again, now that the secret is masked.
    return text if masked == text else mask_assignments(masked)
