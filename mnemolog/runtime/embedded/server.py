"""`mnemolog serve`: the whole service in one process, on one data folder."""

from __future__ import annotations

import asyncio

from mnemolog.projections.queries import StoreQueries
from mnemolog.runtime.command_signing import Signatory
from mnemolog.runtime.console.links import greet
from mnemolog.runtime.data_folder import Folder, SequencingLock, check_clock
from mnemolog.runtime.embedded.first_start import LOCAL, closed, found_at, wanted, welcome
from mnemolog.runtime.embedded.parts import Parts
from mnemolog.runtime.http_server import announce, bound, for_pages, http_server, told_when_ready
from mnemolog.runtime.settings.settings import Settings


def serve(settings: Settings) -> int:
    """Run the embedded server until it is stopped; return the exit code."""
    folder = Folder(settings.data)
    signatory = Signatory(settings)
    signatory.ready()
    with SequencingLock(folder), bound(settings) as listening:
        check_clock(folder)
        first = wanted(settings, folder)
        parts = Parts(settings, folder, signatory)
        server = http_server(for_pages(parts.app, settings))

        def end() -> None:
            server.should_exit = True

        parts.on_failure(end)
        with parts:
            url = announce(settings, listening, str(settings.data.resolve()))
            with found_at(folder.path, url), told_when_ready(parts.index.trouble):
                if settings.console == "on" and not settings.no_auth:
                    greet(folder.path, url, StoreQueries(parts.core.store))
                if first:
                    welcome(parts.core, url)
                elif asyncio.run(closed(settings, StoreQueries(parts.core.store), folder)):
                    welcome(parts.core, url, LOCAL)
                server.run(sockets=[listening])
    return 1 if parts.failed else 0
