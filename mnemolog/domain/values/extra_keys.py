"""The metadata keys that mnemolog itself adds, such as the key for a CloudEvent's attributes.

They are in a separate module because the client and the hooks need them, and must start without heavy imports.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

CLOUD_EVENT: Final = "mnemolog.cloudevent"
"""The metadata key for a CloudEvent's attributes. It is set on the event, or on the first message of a turn."""
SYSTEM: Final = "mnemolog.system"
"""The metadata key for a turn's system messages. In a replay, it is set on the message that followed them."""
WHERE: Final = "mnemolog.where"
"""The metadata key for a `where` filter.

On a question, it is the filter that the question was asked with. On an answer, it is the filter that was used to recall
all of the answer's sources.
"""
UNCOPIED = "mnemolog.uncopied"
"""Lists the metadata keys that were too large for a learned memory to inherit, or is true if that list is too long.

Filters must treat these keys' values as unknown rather than missing. Otherwise, a filter that excludes a message could
still match the memory that was learned from it.
"""


def find_common_filter(recalled: Iterable[object]) -> dict[str, Any] | None:
    """Return the `where` filter that these recalled contexts or items have in common, or None if none has a filter.

    If their filters differ, return the empty filter, because no single filter is known to hold for all of them.
    """
    filters: list[dict[str, Any] | None] = [getattr(one, "where", None) for one in recalled]
    first = next((where for where in filters if where is not None), None)
    return first if all(where == first for where in filters) else {}
