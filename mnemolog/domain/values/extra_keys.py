"""Name the metadata keys that mnemolog adds, such as those for a command's extras.

They have a module of their own, because the client and the hooks need them and must start without heavy imports.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

CLOUD_EVENT: Final = "mnemolog.cloudevent"
"""The metadata key for the attributes of the CloudEvent that added an event, or that began with a message."""
SYSTEM: Final = "mnemolog.system"
"""The metadata key under which a replay shows the system messages that were published with a message."""
WHERE: Final = "mnemolog.where"
"""The metadata key for the filter that a question was asked with, or that recalled all of an answer's sources."""
UNCOPIED = "mnemolog.uncopied"
"""Lists the metadata keys that were too large for a learned memory to inherit, or is true if that list is too long.

Their values are unknown. If they counted as missing, a filter that excludes the message would let its memory through.
"""


def find_common_filter(recalled: Iterable[object]) -> dict[str, Any] | None:
    """Return the `where` that all of these contexts or items were recalled with, or None if none of them has one.

    If their filters differ, return the empty filter, because no single filter is known to hold for all of them.
    """
    filters: list[dict[str, Any] | None] = [getattr(one, "where", None) for one in recalled]
    first = next((where for where in filters if where is not None), None)
    return first if all(where == first for where in filters) else {}
