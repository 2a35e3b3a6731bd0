"""Port allocation for the local stack."""

import socket

import pytest

from deploy.stack.kafka import free_port

pytestmark = pytest.mark.unit


def test_a_port_stays_reserved_until_its_server_starts():
    reserved = {free_port() for _ in range(50)}
    for _ in range(5_000):
        with socket.socket() as other:
            other.bind(("127.0.0.1", 0))
            assert other.getsockname()[1] not in reserved
    for port in reserved:
        socket.create_server(("127.0.0.1", port)).close()
