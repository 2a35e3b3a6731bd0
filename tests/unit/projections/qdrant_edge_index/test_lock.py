"""The in-process index's lock allows concurrent readers or one writer, and does not starve writers."""

from __future__ import annotations

import threading

import pytest

from mnemolog.projections.qdrant_edge_index.index import ReadWriteLock

pytestmark = pytest.mark.unit


def test_readers_share_the_lock() -> None:
    sharing, both = ReadWriteLock(), threading.Barrier(2, timeout=10)

    def read() -> None:
        with sharing.lock_for_reading():
            both.wait()

    threads = [threading.Thread(target=read) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not both.broken


def test_a_writer_excludes_readers_and_other_writers() -> None:
    sharing, seen = ReadWriteLock(), list[int]()
    pair = [0, 0]

    def write() -> None:
        for _ in range(300):
            with sharing:
                pair[0] += 1
                threading.Event().wait(0)
                pair[1] += 1

    def read() -> None:
        for _ in range(300):
            with sharing.lock_for_reading():
                seen.append(pair[0] - pair[1])

    threads = [threading.Thread(target=work) for work in (write, write, read, read)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert pair == [600, 600]
    assert set(seen) == {0}


def test_a_waiting_writer_takes_priority_over_new_readers() -> None:
    """The lock is also released after an error."""
    sharing, order = ReadWriteLock(), list[str]()
    inside, leave = threading.Event(), threading.Event()

    def first() -> None:
        with sharing.lock_for_reading():
            inside.set()
            leave.wait(10)

    def write() -> None:
        with sharing:
            order.append("writer")

    def late() -> None:
        with sharing.lock_for_reading():
            order.append("reader")

    reader = threading.Thread(target=first)
    reader.start()
    inside.wait(10)
    writer = threading.Thread(target=write)
    writer.start()
    while not sharing._writers:
        threading.Event().wait(0.001)
    newcomer = threading.Thread(target=late)
    newcomer.start()
    leave.set()
    for thread in (reader, writer, newcomer):
        thread.join()
    assert order == ["writer", "reader"]
    with pytest.raises(ZeroDivisionError), sharing:
        raise ZeroDivisionError
    with sharing.lock_for_reading(), sharing.lock_for_reading():
        order.append("free")
