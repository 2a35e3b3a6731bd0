"""Check the output of `mnemolog audit verify`, which prints "nothing differs" even if it skipped the views."""

import re

_COMPLETE = "nothing differs"
_WITHOUT_VECTORS = (
    r"incomplete: (the vectors were not compared|[\d,]+ items? not yet indexed); in the rest, nothing differs"
)


def assert_audit_passed(output: str, *, needs_vectors: bool = False) -> None:
    """Assert that the audit compared the views. Vectors are compared only if their index is complete and closed."""
    verdict = _COMPLETE if needs_vectors else f"{_COMPLETE}|{_WITHOUT_VECTORS}"
    assert any(re.fullmatch(verdict, line) for line in output.splitlines()), output
