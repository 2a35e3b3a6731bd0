"""However a program ends and whichever transport it uses, each of its events is stored or reported."""

import asyncio
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from uuid import uuid4

import pytest

from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.producers import NotStored, Reason, watching
from tests.support.ending_programs import ENDINGS, EVENTS, publish_and_end
from tests.support.served_folder import serve_folder
from tests.support.system.deciding import Deciding
from tests.support.system.routers import start_router

pytestmark = pytest.mark.system
NAMES = {"tenant": "acme", "actor": "agent/shop"}


def list_marks(memory, name):
    return [event.body["mark"] for event in memory.session(name, user="ann").events()]


@pytest.fixture
def folder(tmp_path):
    """The program holds the folder, so the log ends with it."""

    def read(name):
        with Memory(tmp_path, model="hashing") as memory:
            return list_marks(memory, name)

    return f"Memory({str(tmp_path)!r}, model='hashing').publisher()", read


@pytest.fixture(scope="module")
def http(tmp_path_factory):
    with serve_folder(tmp_path_factory.mktemp("served") / "data") as url, Memory(url) as memory:
        yield f"Publisher({url!r})", lambda name: list_marks(memory, name)


@pytest.fixture(scope="module")
def deciding(kafka, tmp_path_factory):
    """Yield a cluster of two partitions with routers and sequencers, and the sequencers."""
    cluster = replace(kafka.topics(2), poll=0.05, fetch_wait=50)
    stopping = threading.Event()

    async def route(partition):
        async with start_router(cluster, partition) as router:
            while not stopping.is_set():
                await router.step()

    with Deciding(cluster, tmp_path_factory.mktemp("deciding")) as sequencers, ThreadPoolExecutor() as pool:
        routers = [pool.submit(asyncio.run, route(partition)) for partition in range(2)]
        try:
            yield cluster, sequencers
        finally:
            stopping.set()
        for router in routers:
            router.result()


@pytest.fixture
def inbox(deciding):
    cluster, sequencers = deciding

    def read(name):
        return re.findall(rf"{name}-\d+\.", str([fact.value for fact in sequencers.facts()]))

    # The long linger keeps the events in the buffer until something flushes them.
    options = NAMES | {"topic_prefix": cluster.prefix, "linger_ms": 60_000}
    return f"Publisher({cluster.servers!r}, **{options!r})", read


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("transport", ["folder", "http", "inbox"])
def test_guarantee_9_an_ending_program_stores_its_events_and_reports_the_rejected_one(request, transport, ending):
    opening, read = request.getfixturevalue(transport)
    name = uuid4().hex
    # A busy test machine may take long to answer. Importing `watching` at once would hide a late import.
    patience = (
        "def be_patient():\n"
        "    from mnemolog.producers import watching\n"
        "    watching._CONFIRM_SECONDS = watching._SILENCE_SECONDS = 100"
    )

    logged = publish_and_end(f"be_patient() or {opening}", ending, patience, name=name, rejected=1)

    assert sorted(read(name)) == sorted(f"{name}-{n}." for n in range(EVENTS)), logged
    assert re.fullmatch(r"1 command was rejected, .* key-reused: .*\n", logged)


@pytest.mark.parametrize("options", [{"inbox": True}, {"inbox": False}])
def test_on_kafka_closing_raises_for_unread_rejections_and_a_receipts_key_is_safe_to_retry(
    deciding, options, monkeypatch
):
    cluster, _ = deciding
    monkeypatch.setattr(watching, "_CONFIRM_SECONDS", 120)
    paid, shipped = (SessionEvent(user="ann", session="order", type=kind) for kind in ("paid", "shipped"))
    publisher = Publisher(cluster.servers, topic_prefix=cluster.prefix, **NAMES, **options)

    key = publisher.publish(paid).key
    retried, read, unread = (publisher.publish(event, key=key) for event in (paid, shipped, shipped))
    assert publisher.outcome(retried, 120).result.repeated
    assert publisher.outcome(read, 120).result.reason is Reason.KEY_REUSED

    with pytest.raises(NotStored, match="key-reused") as raised:
        publisher.close()
    assert raised.value.receipts == (unread,)


def test_on_kafka_closing_without_a_router_logs_that_outcomes_are_missing(kafka, monkeypatch, caplog):
    cluster = kafka.topics(1)
    monkeypatch.setattr(watching, "_CONFIRM_SECONDS", 0.1)
    for confirm in (False, True):
        with Publisher(cluster.servers, topic_prefix=cluster.prefix, confirm=confirm, **NAMES) as publisher:
            publisher.publish(SessionEvent(user="ann", session="order", type="paid"))
        assert ("1 published command has no outcome yet" in caplog.text) == confirm


@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP"])
@pytest.mark.parametrize(
    "steps",
    [
        "register(); import mnemolog",
        "import mnemolog; register(); os.fork() and os._exit(os.wait()[1])",
        "import mnemolog; register(); signal.signal(other, signal.SIG_DFL)",
    ],
)
def test_a_handler_that_was_set_in_c_is_kept(name, steps):
    """Python does not know of such a handler, and reports `SIG_DFL`."""
    program = (
        f"import faulthandler, os, signal; number = signal.{name}; other = signal.SIGTERM + signal.SIGHUP - number\n"
        "signal.signal(number, signal.SIG_DFL); register = lambda: faulthandler.register(number)\n"
        f"{steps}\nsignal.raise_signal(number); print('alive')"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stdout) == (0, "alive\n")
