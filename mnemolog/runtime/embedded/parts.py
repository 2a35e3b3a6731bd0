"""Connect the parts of an embedded deployment: log, workers, views, search index, and the app that uses them.

`mnemolog serve` puts an HTTP server in front of the app; a program that opens a folder calls the app directly. Both
must first take the folder's sequencing lock.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from types import TracebackType
from typing import Self

from starlette.types import ASGIApp

from mnemolog.domain.ports.storage import Log, Store
from mnemolog.gateway.app import create_app
from mnemolog.gateway.middleware import Watching
from mnemolog.gateway.read_counter import Recorder
from mnemolog.projections.edge_index.migration import drop_forgotten
from mnemolog.projections.people import StorePeople
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreDue
from mnemolog.projections.search import ScopedSearch
from mnemolog.runtime.command_signing import Signatory
from mnemolog.runtime.console.changes import LogChanges
from mnemolog.runtime.console.links import Links
from mnemolog.runtime.console.oversight import StoreOversight
from mnemolog.runtime.console.receipts import ErasureReceipts
from mnemolog.runtime.data_folder import Folder
from mnemolog.runtime.embedded.deployment import DataFolder
from mnemolog.runtime.embedded.log_loop import Embedded
from mnemolog.runtime.embedded.self_check import SelfCheck
from mnemolog.runtime.http_server import face_settings
from mnemolog.runtime.monitoring.instrumentation import Watch, WatchedSearch
from mnemolog.runtime.monitoring.partitions import LocalRole, page
from mnemolog.runtime.monitoring.tracing import tracing
from mnemolog.runtime.oidc_keys import issuer
from mnemolog.runtime.ports import answers
from mnemolog.runtime.process.clock import now
from mnemolog.runtime.process.threads import HostedThread
from mnemolog.runtime.retention.auditor_key import receipt_key
from mnemolog.runtime.retention.loop import RetainingBeside, RetentionPorts
from mnemolog.runtime.retention.people import ErasablePeople, one_by_one
from mnemolog.runtime.retention.remains import NotPurged, vectors
from mnemolog.runtime.retention.tenant_erasure import TenantErasure
from mnemolog.runtime.retention.usage_log import Asking, Flushing, recorder, show_usage
from mnemolog.runtime.search.index_thread import Indexing, kept_in
from mnemolog.runtime.search.model import WaitingEmbedder
from mnemolog.runtime.settings.nightly import Nightly
from mnemolog.runtime.settings.settings import Settings


class Parts:
    """The parts, started and stopped by `with`. Within it, `app` answers requests."""

    def __init__(self, settings: Settings, folder: Folder, signatory: Signatory) -> None:
        """Open the folder. Raises Unavailable or Corrupt."""
        self._watch = watch = Watch(tracing("embedded"))
        counted = recorder(settings, now, secrets.token_bytes)
        with folder.translate_errors():
            self.core = core = Embedded(
                folder,
                settings.rules(),
                write_wait=settings.write_wait,
                command_days=settings.command_days,
                recorder=counted,
                watch=watch,
                encode=signatory.encode,
                night=Nightly(settings.retention_at, settings.retention_zone).last,
            )

        @asynccontextmanager
        async def followed() -> AsyncIterator[tuple[Log, Store]]:
            log = folder.log()
            try:
                yield log, core.store
            finally:
                await log.close()

        self.index = Indexing(followed, kept_in(folder, settings), projected=core.projected, watch=watch)
        places = [vectors(folder.vectors), core.not_scrubbed]
        held = RetentionPorts(core.propose, core.store, folder.usage(), tidy=partial(drop_forgotten, folder.vectors))
        self._beside = [HostedThread("mnemolog-retention", RetainingBeside(settings, held, now, watch.metrics, places))]
        if settings.extract_url:
            from mnemolog.runtime.extraction.loop import ExtractingLoop

            self._beside.append(HostedThread("mnemolog-extraction", ExtractingLoop(settings, core.propose, core.store)))
        if counted is not None:
            self._beside.append(HostedThread("mnemolog-usage", Flushing(counted, DataFolder(settings).usage)))
        checking = SelfCheck(folder.connection, core.store, folder.path / "last-whole", now)
        self._beside.append(HostedThread("mnemolog-self-check", checking))
        self._asked = WaitingEmbedder(self.index.loading, settings.search_wait)
        self.app: ASGIApp = Watching(
            _app(settings, folder, core, self.index, self._asked, counted, watch, signatory, checking), watch
        )
        self._all: tuple[Embedded | HostedThread, ...] = (core, *self._beside)
        self._stack = ExitStack()

    def on_failure(self, end: Callable[[], None]) -> None:
        """Set what to call if a part fails: the others cannot continue without it."""
        for part in self._all:
            part.on_failure = end

    @property
    def failed(self) -> bool:
        """Whether a part has failed."""
        return any(part.failed is not None for part in self._all)

    def __enter__(self) -> Self:
        """Start all parts, and wait until everything in the log is decided. Raises what prevents it."""
        with ExitStack() as stack:  # stops all parts in reverse order, even after another interrupt
            stops = (self.core.stop, self.index.stop, self._asked.stop, *(thread.stop for thread in self._beside))
            for stop in (self._watch.tracing.close, *stops):
                stack.callback(stop)
            self.core.start()
            self.index.start()
            for thread in self._beside:
                thread.start()
            self._stack = stack.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop all parts, and wait for them."""
        self._stack.__exit__(kind, error, trace)


def _app(  # noqa: PLR0913, PLR0917 -- every part of the server that its face speaks to
    settings: Settings,
    folder: Folder,
    core: Embedded,
    index: Indexing,
    asked: WaitingEmbedder,
    counted: Recorder | None,
    watch: Watch,
    signatory: Signatory,
    checking: SelfCheck,
) -> ASGIApp:
    def ready() -> Mapping[str, str]:
        reasons = {"log": core.trouble} if core.trouble else {}
        return reasons | index.trouble()

    async def places() -> Sequence[NotPurged]:
        return [*await where.uncleaned(), await core.not_scrubbed()]

    face = face_settings(settings, folder.token_key())
    search = ScopedSearch(
        core.store, index.loading, asked, index.indexed, wait=settings.search_wait, behind=index.behind
    )
    timed = WatchedSearch(search, watch.metrics)
    where = DataFolder(settings)
    audits, queries, opened = answers(where, asked), StoreQueries(core.store), where.usage
    receipts = ErasureReceipts(
        where.log,
        core.store,
        index.loading,
        lambda: where.all_vectors()[1:],
        lambda: receipt_key(settings, face.token_key),
        now,
    )
    return create_app(
        core,
        queries,
        timed,
        face,
        now,
        secrets.token_bytes,
        ready,
        audits=audits,
        recorder=counted,
        usage=Asking(opened),
        figures=_figures(where, core, index, counted, watch),
        issuer=issuer(settings),
        whole=TenantErasure(core.submit, queries, StoreDue(core.store), opened),
        grants=signatory.grant if signatory.grants else None,
        people=ErasablePeople(one_by_one(core.submit), StorePeople(core.store)),
        once=Links(folder.path).take,
        changes=LogChanges(where.log, core.store),
        oversight=StoreOversight(settings, where.log, core.store, places, Asking(opened).uses, receipts, now),
        integrity=checking.integrity,
    )


def _figures(
    where: DataFolder, core: Embedded, index: Indexing, counted: Recorder | None, watch: Watch
) -> Callable[[], Awaitable[bytes]]:
    """Return a function that makes the page of metrics. It opens the log each time."""

    async def figures() -> bytes:
        if counted is not None:
            show_usage(watch.metrics, counted)
        async with where.log() as log:

            async def commands(partition: int) -> int:
                return (await log.bounds(partition))[1]

            roles = [
                LocalRole("sequencer", [core.sequencing], commands),
                LocalRole("projector", [core.projecting], log.end),
                LocalRole("vectors", index.conditions, log.end),
            ]
            return await page(watch.metrics, roles)

    return figures
