"""A long history, state, replay or export is read in batches, and never sends text that was erased meanwhile."""

import asyncio
import json
import re
from contextlib import nullcontext
from dataclasses import replace

import pytest

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.past import rereading
from mnemolog.audit.service import LogAudits
from mnemolog.domain.copies.person_copy import page
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.named_streams import NameLookup
from mnemolog.projections.projector import Projector, project
from mnemolog.service.context import Context, Principal
from mnemolog.service.errors import ServiceError
from mnemolog.service.services import Services
from mnemolog.workers.retention import eraser
from tests.support import sample_commands as commands
from tests.support.doubles.store import MemoryStore
from tests.support.erasure.services import make_services
from tests.support.histories import Told
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit
LATER = "2100-01-01"
AUDITOR = Context(Principal("acme", "client/auditor", None, frozenset({"auditor", "program"})))
READS = {
    "history of a user": ("audit.history", {"user": "ann"}),
    "history of a period": ("audit.history", {"since": "2000-01-01"}),
    "state of a user": ("audit.state", {"user": "ann", "as_of": LATER}),
    "state of the tenant": ("audit.state", {"as_of": LATER}),
    "replay": ("audit.replay", {"user": "ann"}),
    "export": ("people.export", {"user": "ann"}),
    "export as text": ("text", {"user": "ann"}),
}


def serve(log, store, partitions):
    index, names = FactIndex(store, partitions), NameLookup(store, partitions)
    audits = LogAudits(lambda: nullcontext(log), index, project, None, names)
    return Services(replace(make_services(None, log, store, partitions).ports, audits=audits))


async def start(services, operation, arguments):
    if operation == "text":
        return (await services.people.open_export(AUDITOR, arguments["user"])).encode_text()
    return (await services.start(AUDITOR, operation, arguments)).chunks


async def read_whole(services, operation, arguments):
    try:
        return b"".join([chunk async for chunk in await start(services, operation, arguments)]).decode()
    except ServiceError as error:
        return str(error)


def use_tiny_batches(monkeypatch):
    monkeypatch.setattr(rereading, "BATCH_BYTES", 1)
    monkeypatch.setattr("mnemolog.projections.person_export._PAGE_BYTES", 1)
    monkeypatch.setattr("mnemolog.projections.person_export._FIRST_PAGE_ROWS", 1)
    monkeypatch.setattr("mnemolog.service.streamed.CHUNK_BYTES", 1)
    monkeypatch.setattr("mnemolog.service.people.export.CHUNK_BYTES", 1)
    monkeypatch.setattr("mnemolog.service.people.export._MESSAGES_PER_CHECK", 1)


@pytest.mark.parametrize(("seed", "is_compacted"), [(1, True), (2, False)])
def test_the_batch_size_does_not_change_any_answer(seed, is_compacted, monkeypatch):
    async def compare():
        told, store = await Told(seed, partitions=2).more(150), MemoryStore()
        for partition in range(2):
            projector = Projector(told.log, store, partition)
            while await projector.step():
                pass
            if is_compacted:
                told.log.compact(partition, nulls=True)

        services = serve(told.log, store, 2)
        entries = json.loads(await read_whole(services, *READS["history of a period"]))["entries"]
        halfway = entries[len(entries) // 2]["time"]
        reads = [
            *READS.values(),
            ("audit.history", {"since": halfway}),
            ("audit.history", {"user": "ann", "agent": "bot"}),
            ("audit.state", {"as_of": halfway}),
            ("audit.replay", {"user": "ann", "as_of": halfway}),
            ("people.export", {"user": "u1"}),
        ]
        in_one_batch = [await read_whole(services, *read) for read in reads]
        assert await read_whole(services, *READS["export as text"]) == page(json.loads(in_one_batch[5]))

        use_tiny_batches(monkeypatch)
        assert [await read_whole(services, *read) for read in reads] == in_one_batch

    asyncio.run(compare())


def test_a_diff_shows_the_previous_value_even_if_it_was_set_in_an_earlier_batch(monkeypatch):
    use_tiny_batches(monkeypatch)
    line = Pipeline()
    memory = line.say(commands.add_memory("one", metadata={"a": 1}))
    for fields in ({"content": "two"}, {"metadata": {"b": 2}}, {"content": "three"}):
        line.say(commands.update_memory(memory, **fields))
    services = serve(line.log, line.store, 1)

    entries = json.loads(asyncio.run(read_whole(services, "audit.history", {"stream": memory})))["entries"]
    assert [entry["changes"] for entry in entries[2:]] == [
        [{"field": "metadata.b", "after": 2}, {"field": "metadata.a", "before": 1}],
        [{"field": "content", "before": "two", "after": "three"}],
    ]
    (row,) = json.loads(asyncio.run(read_whole(services, *READS["state of the tenant"])))["rows"]
    assert (row["content"], row["metadata"], row["version"]) == ("three", {"b": 2}, 4)


class Clinic(Pipeline):
    """Test data: Ann's memories, messages and events. Every response starts with the text `w-first`."""

    def __init__(self):
        super().__init__(2)
        self.say(commands.add_memory("w-first", agent="archive"), commands.add_memory("w-second", agent="archive"))
        self.memory = self.say(commands.add_memory("w-old"))
        self.say(commands.update_memory(self.memory, content="w-memory"), commands.add_message("w-hello"))
        self.message = self.say(commands.add_message("w-message"))

        self.space = self.say(commands.create_space("ann"))
        self.session = self.say(commands.create_session(self.space, "ann", participants=["ann"]))
        events = [commands.event(text, by="ann") for text in ("w-opening", "w-draft")]
        self.say(commands.append_events(self.space, self.session, *events, user="ann"))
        self.say(commands.update_events(self.space, self.session, commands.change(1, "w-event"), user="ann"))
        self.project()
        self.services = serve(self.log, self.store, self.partitions)

    def finish_erasures(self):
        for partition, sequencer in enumerate(self.sequencings):
            while proposals := eraser.proposals(sequencer.state, bytes):
                asyncio.run(self.log.append(partition, proposals))
                asyncio.run(sequencer.step())
            self.log.compact(partition)

    def read_around(self, read, after, interrupt):
        """Read a response up to the given text, call `interrupt`, and return both parts."""
        with asyncio.Runner() as runner:
            chunks = runner.run(start(self.services, *READS[read]))

            async def read_until(text):
                received = ""
                async for chunk in chunks:
                    received += chunk.decode()
                    if text and text in received:
                        break
                return received

            first_part = runner.run(read_until(after))
            interrupt()
            return first_part, runner.run(read_until(None))


ERASURES = {
    "memory": (lambda clinic: commands.delete_memory(clinic.memory), {"old", "memory"}),
    "message": (lambda clinic: commands.delete_message(clinic.message), {"message"}),
    "owner": (lambda _: commands.erase_owner(), {"old", "memory", "hello", "message"}),
    "session": (lambda clinic: commands.erase("session", clinic.session), {"opening", "draft", "event"}),
    "space": (lambda clinic: commands.erase("space", clinic.space), {"opening", "draft", "event"}),
}


def find_words(text):
    return set(re.findall(r"\bw-([a-z]+)", text))


@pytest.mark.parametrize("erasure", ERASURES)
@pytest.mark.parametrize("read", READS)
def test_guarantee_7_a_streaming_response_omits_text_that_is_erased_midway(read, erasure, monkeypatch):
    use_tiny_batches(monkeypatch)
    make_command, erased_words = ERASURES[erasure]
    for is_finished in (False, True):
        clinic = Clinic()
        all_words = find_words(asyncio.run(read_whole(clinic.services, *READS[read])))

        def erase(clinic=clinic, is_finished=is_finished):
            clinic.say(make_command(clinic))
            if is_finished:
                clinic.finish_erasures()
            clinic.project()

        answer = "".join(clinic.read_around(read, "w-first", erase))
        assert all_words & erased_words
        assert find_words(answer) == all_words - erased_words
        if read.startswith(("state", "replay")):
            assert json.loads(answer)["erased"]
        elif read.startswith("history"):
            assert "erased-fact" in {entry["what"] for entry in json.loads(answer)["entries"]}


@pytest.mark.parametrize(
    ("after", "erasure", "word"), [("w-hello", "message", "message"), ("w-opening", "space", "event")]
)
@pytest.mark.parametrize("read", ["export", "export as text"])
def test_an_export_stops_sending_an_item_that_is_erased_midway(read, after, erasure, word, monkeypatch):
    use_tiny_batches(monkeypatch)
    clinic = Clinic()

    def erase():
        clinic.say(ERASURES[erasure][0](clinic))
        clinic.project()

    answer = "".join(clinic.read_around(read, after, erase))
    assert word not in find_words(answer)
    assert read != "export" or json.loads(answer)["user"] == "ann"


def test_an_export_includes_both_versions_of_an_event_that_is_updated_midway(monkeypatch):
    use_tiny_batches(monkeypatch)
    clinic = Clinic()

    def update():
        clinic.say(commands.update_events(clinic.space, clinic.session, commands.change(0, "w-new"), user="ann"))
        clinic.project()

    event = json.loads("".join(clinic.read_around("export", "w-first", update)))["sessions"][0]["events"][0]
    assert (event["body"], event["earlier"][0]["body"]) == ({"content": "w-new"}, {"content": "w-opening"})


@pytest.mark.parametrize("read", ["history of a period", "state of the tenant", "replay"])
def test_a_read_fails_if_a_fact_disappears_without_an_erasure(read, monkeypatch):
    use_tiny_batches(monkeypatch)
    clinic = Clinic()
    with pytest.raises(Unavailable, match="disappeared"):
        clinic.read_around(read, "w-first", lambda: [clinic.log.lose(partition, 0) for partition in range(2)])


def test_a_large_export_does_not_block_other_requests(monkeypatch):
    """Like SQLite, the store in this test never yields by itself."""
    line = Pipeline()
    line.say(*(commands.add_event(f"run-{number}", "ann") for number in range(60)))
    line.project()
    reads_per_turn = [0]

    def count_calls(read):
        def counted(*arguments, **options):
            reads_per_turn[-1] += 1
            return read(*arguments, **options)

        return counted

    for name in ("page", "rows", "offsets"):
        monkeypatch.setattr(line.store, name, count_calls(getattr(line.store, name)))

    async def export_beside_another_task():
        export = asyncio.ensure_future(read_whole(serve(line.log, line.store, 1), *READS["export"]))
        while not export.done():
            reads_per_turn.append(0)
            await asyncio.sleep(0)
        return json.loads(export.result())

    assert len(asyncio.run(export_beside_another_task())["sessions"]) == 60
    assert max(reads_per_turn) < 20 < sum(reads_per_turn)
