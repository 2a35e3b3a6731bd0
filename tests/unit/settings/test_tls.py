"""A running process uses renewed certificates for its next connection."""

import asyncio
import shutil
import socket
import ssl
from contextlib import suppress

import pytest

from mnemolog.cluster.clients import redis
from mnemolog.settings.settings import Settings
from mnemolog.settings.tls import kafka_options
from tests.support.certificates import Authority

pytestmark = pytest.mark.unit


class Site:
    """A TLS server that echoes the name in each client's certificate, along with the client's certificate files."""

    def __init__(self, folder):
        self.folder = folder
        self.files = {name: str(folder / name) for name in ("ca", "certificate", "key")}
        self.renew("first")

    def renew(self, name):
        """Replace the certificate authority and all certificates."""
        authority = Authority(self.folder, name)
        client = authority.client(name)
        for source, target in zip((authority.ca, client.certificate, client.key), self.files.values(), strict=True):
            shutil.copy(source, target)
        self.context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca)
        self.context.verify_mode = ssl.CERT_REQUIRED
        self.context.load_cert_chain(authority.server().both)

    def make_settings(self, server, **more):
        return Settings(**{f"{server}_{name}": path for name, path in self.files.items()}, **more)

    def ask_name(self, ask, context):
        def answer(peer):
            with suppress(OSError), self.context.wrap_socket(peer, server_side=True) as secured:
                secured.sendall(secured.getpeercert()["subject"][0][0][1].encode())

        async def talk():
            near, far = socket.socketpair()
            return (await asyncio.gather(ask(near, context), asyncio.to_thread(answer, far)))[0]

        return asyncio.run(talk())


async def ask_on_loop(peer, context):
    reader, writer = await asyncio.open_connection(sock=peer, ssl=context, server_hostname="localhost")
    try:
        return await reader.read(100)
    finally:
        writer.transport.abort()


def ask_blocking(peer, context):
    def ask():
        with context.wrap_socket(peer, server_hostname="localhost") as secured:
            return secured.recv(100)

    return asyncio.to_thread(ask)


@pytest.mark.parametrize("ask", [ask_on_loop, ask_blocking])
def test_a_kafka_client_picks_up_renewed_certificates(tmp_path, ask, caplog):
    site = Site(tmp_path)
    first_server = site.context
    context = kafka_options(site.make_settings("kafka", kafka_tls=True))["ssl_context"]
    assert site.ask_name(ask, context) == b"first"

    (tmp_path / "key").write_text("half written")
    assert site.ask_name(ask, context) == b"first"
    assert "MNEMOLOG_KAFKA_KEY" in caplog.text

    site.renew("second")
    assert site.ask_name(ask, context) == b"second"

    site.context = first_server
    with pytest.raises(ssl.SSLCertVerificationError):
        site.ask_name(ask, context)


def test_a_pooled_redis_connection_picks_up_renewed_certificates(tmp_path):
    site = Site(tmp_path)
    connection = redis(site.make_settings("redis", redis="rediss://localhost")).pool(None).make_connection()
    assert site.ask_name(ask_on_loop, connection._connection_arguments()["ssl"]) == b"first"

    site.renew("second")
    assert site.ask_name(ask_on_loop, connection._connection_arguments()["ssl"]) == b"second"
