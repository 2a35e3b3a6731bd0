"""Downgrade requests for older servers, which reject unknown fields."""

from __future__ import annotations

from typing import Any

from mnemolog.domain.chat.speech import ABOUT_RULES, NEEDS_REPLY
from mnemolog.domain.chat.transcript import PENDING
from mnemolog.hooks.caller import Refused


def downgrade_request(request: dict[str, Any], error: Refused) -> bool:
    """Rewrite a request in place to avoid a field that the server rejected. Return whether anything changed."""
    refused = {name for name in request if error.reason == "invalid" and name in str(error)}
    if "pending" in refused:  # Up to 0.3.0
        del request["pending"], request["metadata"][PENDING]
        request["metadata"][NEEDS_REPLY] = True
    elif "sparing" in refused:  # Servers up to 0.2.0, which also need a filter to hide turns about rules
        del request["sparing"]
        request["where"] = {ABOUT_RULES: {"$ne": True}}
    else:
        return False
    return True
