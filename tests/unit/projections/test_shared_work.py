"""Tests for sharing computed results between the searches of one context."""

from contextvars import copy_context

from mnemolog.projections.shared_work import compute_once, share_work


def test_compute_once_caches_by_key_only_inside_a_share_work_block():
    with share_work():
        first = compute_once("a", object)
        background = copy_context()
        assert background.run(compute_once, "a", object) is first
        assert compute_once("b", object) is not first

    later = [background.run(compute_once, "a", object) for _ in range(2)]
    assert len({first, *later, compute_once("a", object)}) == 4
