"""The verdicts of `mnemolog audit verify`. Even an audit that skipped the views ends with "nothing differs"."""

_COMPLETE = "nothing differs"
_WITHOUT_VECTORS = "incomplete: the vectors were not compared; in the rest, nothing differs"


def assert_audit_passed(output: str, *, needs_vectors: bool = False) -> None:
    """Require that the views were compared. The vectors can be compared only if their index exists and is closed."""
    verdicts = {_COMPLETE} if needs_vectors else {_COMPLETE, _WITHOUT_VECTORS}
    assert verdicts & set(output.splitlines()), output
