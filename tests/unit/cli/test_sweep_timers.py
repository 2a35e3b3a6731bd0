"""On a folder, `retention sweep` also runs timers, and its dry run predicts the result."""

from datetime import UTC, datetime, timedelta

import pytest

from mnemolog import SHARED, Memory
from mnemolog.domain.aggregates.session_commands import DeleteSession, SessionTarget
from mnemolog.domain.values.times import DAY
from mnemolog.process import clock
from tests.support import sample_commands
from tests.support.clocks import set_clock
from tests.support.command_line import bring, cut_short, facts, made
from tests.support.files import read_files

pytestmark = pytest.mark.unit


@pytest.fixture
def sweep_on(run, monkeypatch):
    """Return a function that sweeps on a later day, checks the dry run's counts, and returns the dry run's output."""
    now = clock.SteadyClock().now

    def sweep(day, *options):
        set_clock(monkeypatch, lambda: now() + day * DAY)
        command = ("retention", "sweep", *options)
        lines = run(*command, "--dry-run").out.splitlines()
        counted, swept = made(run(*command, "--dry-run", "--json")), made(run(*command, "--json"))
        assert (counted["records"], counted["refused"]) == (swept["records"], swept["refused"])
        return lines

    return sweep


def test_memories_expire_and_are_erased_after_the_grace_period(data, run, sweep_on):
    next_week = datetime.now(UTC) + timedelta(days=7)
    with Memory(data, model="hashing", tenant="acme", settings={"shared": True, "keep_given": True}) as memory:
        for user in ("ann", "bob"):
            memory.add(f"{user} is in Oslo.", user=user, expires=next_week)
        rule = memory.add("Refunds take a week.", user=SHARED, pinned=True)
        memory.conversation("shop", user="ann").begin_turn("When is my refund due?").finish("Soon.")
        memory.retire(rule.id)

        with Memory(data, model="hashing", tenant="other") as other:
            other.set_retention(memory_days=5)
            other.add("Is in Rome.", user="cy", expires=next_week)
    assert run("people", "hold", "bob", "--tenant", "acme", "--reason", "a case").code == 0

    assert sweep_on(10, "--tenant", "other") == ["other: 1 memory would be deleted"]
    assert sweep_on(10, "--tenant", "acme") == ["acme: 2 expired memories would be retired"]
    assert sweep_on(50, "--tenant", "acme") == [
        "acme: 1 retired memory would be deleted",
        "acme: 1 retired memory kept by a legal hold",
    ]

    stored = b"".join(content for _, content in read_files(data))
    assert [text in stored for text in (b"ann is in", b"bob is in", b"Refunds take")] == [False, True, True]


def test_sessions_are_deleted_and_then_erased_after_the_grace_period(data, sweep_on):
    def create(command):
        bring(data, command)
        cut_short(data)
        return facts(data)[-1].headers["ce_subject"]

    space = create(sample_commands.create_space("u1"))
    _, deleted = (create(sample_commands.create_session(space)) for _ in range(2))
    create(DeleteSession(target=SessionTarget(space=space, user="u1", session=deleted)))

    assert sweep_on(800) == ["acme: 1 deletion timer would be run", "acme: 1 soft-deleted session would be deleted"]
