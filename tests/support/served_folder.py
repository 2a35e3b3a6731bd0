"""Serve a folder inside the test process, so that tests can count its writes."""

import socket
import threading
from contextlib import contextmanager

import uvicorn

from mnemolog.folder.application import EmbeddedApplication
from mnemolog.server.command_signing import Signatory
from mnemolog.server.data_folder import FolderFiles
from mnemolog.server.http_server import QuietServer
from mnemolog.settings.settings import Settings


@contextmanager
def serve_folder(folder, **more):
    """Serve a folder with further settings, by default without credentials. Yield the URL."""
    with serve_with_services(folder, **more) as (url, _):
        yield url


@contextmanager
def serve_with_services(folder, listen_on=0, **more):
    """Like `serve_folder`, but also yield the use cases. Commands cannot reach this server through the folder."""
    settings = Settings(data=folder, **{"model": "hashing", "no_auth": True, "tenant_rate": 0, **more})
    with (
        EmbeddedApplication(settings, FolderFiles(folder), Signatory(settings)) as parts,
        socket.create_server(("127.0.0.1", listen_on)) as listening,
    ):
        server = QuietServer(uvicorn.Config(parts.app, ws="none", lifespan="off", log_config=None))
        thread = threading.Thread(target=server.run, args=([listening],))
        thread.start()
        try:
            yield f"http://127.0.0.1:{listening.getsockname()[1]}", parts.services
        finally:
            server.should_exit = True
            thread.join()
