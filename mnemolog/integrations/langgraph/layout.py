"""Map an item's namespace and key to a memory's user and key.

For the key "diet" in `("memories", "ann")`:

    plain       user "memories.ann", key "diet"
    personal    user "ann",          key "langgraph:memories.ann..diet"

Labels cannot be empty or contain dots, so the first double dot marks the end of the namespace.
"""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.client import Entry, Invalid

Namespace = tuple[str, ...]
_USER = "{user}"
_PERSONAL = "langgraph:"


class Layout:
    """Maps namespaces to users with prefix patterns. The first matching pattern wins."""

    def __init__(self, user_from: Sequence[str] | Sequence[Sequence[str]]) -> None:
        """Accept a single pattern or a list of patterns. Raises Invalid."""
        single_pattern = tuple(label for label in user_from if isinstance(label, str))
        self._patterns = [single_pattern] if single_pattern else [tuple(pattern) for pattern in user_from]
        if any(pattern.count(_USER) != 1 for pattern in self._patterns):
            message = (
                'user_from must be a namespace that contains "{user}" exactly once, such as ("memories", "{user}"), '
                "or a list of such namespaces"
            )
            raise Invalid(message)

    def find_person(self, namespace: Namespace) -> str | None:
        """Return the user that a namespace belongs to, or None if it uses the plain layout."""
        for pattern in self._match_patterns(namespace):
            if len(namespace) >= len(pattern):
                person = _read_person(pattern, namespace)
                # If the namespace is just the user's name, the plain layout already stores it under that user.
                return None if namespace == (person,) else person
        return None

    def find_people(self, prefix: Namespace) -> list[str] | None:
        """Return the users who could have items under a prefix, or None if any user could."""
        patterns = self._match_patterns(prefix)
        if any(pattern.index(_USER) >= len(prefix) for pattern in patterns):
            return None
        return sorted({_read_person(pattern, prefix) for pattern in patterns})

    def _match_patterns(self, prefix: Namespace) -> list[Namespace]:
        return [
            pattern
            for pattern in self._patterns
            if all(pattern_label in {label, "*", _USER} for pattern_label, label in zip(pattern, prefix, strict=False))
        ]


def _read_person(pattern: Namespace, namespace: Namespace) -> str:
    # LangGraph forbids dots in labels, so they are percent-encoded.
    return namespace[pattern.index(_USER)].replace("%2E", ".")


def make_personal_key(namespace: Namespace, key: str) -> str:
    """Return an item's key in the personal layout."""
    return f"{_PERSONAL}{'.'.join(namespace)}..{key}"


def locate_entry(entry: Entry) -> tuple[Namespace, str]:
    """Return the namespace and key of the item that a memory stores."""
    head, dots, key = (entry.key or "").partition("..")
    if dots and head.startswith(_PERSONAL):
        return tuple(head.removeprefix(_PERSONAL).split(".")), key
    return tuple(entry.user.split(".")), entry.key or entry.id


def list_prefixes(namespace: Namespace) -> list[str]:
    """Return all prefixes of a namespace. Personal items store these in their metadata for prefix searches."""
    return [".".join(namespace[:length]) for length in range(len(namespace) + 1)]
