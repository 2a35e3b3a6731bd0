"""A closed connection leaves no unsent records in the kernel, which would otherwise keep sending them."""

import asyncio
import socket

import pytest
import uvloop
from aiokafka.conn import AIOKafkaConnection
from aiokafka.errors import KafkaConnectionError
from aiokafka.protocol.produce import ProduceRequest

from mnemolog.workers.log.kafka.internals.connections import open_connection

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def _assume_versions(monkeypatch):
    async def assume_versions(connection):
        connection._versions = {0: (3, 3)}

    monkeypatch.setattr(AIOKafkaConnection, "_do_version_lookup", assume_versions)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("size", [50_000, 20_000_000], ids=["in the kernel", "also in the process"])
def test_closing_a_connection_discards_unsent_records(run, size):
    async def send_and_give_up(port):
        connection = await open_connection("127.0.0.1", port, on_close=lambda *_: None)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05):
                await connection.send(ProduceRequest(None, -1, 100, [("t", [(0, bytes(size))])]))
        async with asyncio.timeout(30):
            await connection.close()

    with socket.create_server(("127.0.0.1", 0)) as broker:
        broker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1_024)
        run(send_and_give_up(broker.getsockname()[1]))

        with broker.accept()[0] as peer, peer.makefile("rb") as stream, pytest.raises(ConnectionResetError):
            stream.read(size)


@pytest.mark.parametrize("options", [{}, {"on_close": lambda *_: None}], ids=["bootstrap", "kept"])
def test_a_request_just_after_a_reset_can_be_retried_on_uvloop(options):
    async def send_after_reset(port):
        connection = await open_connection("127.0.0.1", port, **options)
        connection._writer.transport.abort()
        await asyncio.sleep(0)  # The transport closes before the connection notices.
        with pytest.raises(KafkaConnectionError):
            await connection.send(ProduceRequest(None, -1, 100, []))

    with socket.create_server(("127.0.0.1", 0)) as broker:
        uvloop.run(send_after_reset(broker.getsockname()[1]))
