"""When stderr is redirected, only long operations report progress."""

from types import SimpleNamespace

import pytest

from mnemolog.process import progress_bar

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("seconds", "at_once", "printed"),
    [([0, 1, 2, 3], False, []), ([0, 6, 7, 8], False, [1, 3]), ([0, 1, 2, 3], True, [0, 3])],
    ids=["short", "long", "at once"],
)
def test_no_progress_is_printed_during_the_first_seconds(monkeypatch, capsys, seconds, at_once, printed):
    clock = iter([0, *seconds])
    monkeypatch.setattr(progress_bar, "time", SimpleNamespace(monotonic=lambda: next(clock)))

    with progress_bar.ProgressBar(at_once=at_once) as bar:
        for done in range(4):
            bar.update("facts", done, 3)

    assert capsys.readouterr().err.splitlines() == [f"facts: {done} of 3" for done in printed]
