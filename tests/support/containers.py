"""Run test servers in Docker containers.

A server configured in the environment is preferred, and a locally installed one is the fallback. For Kafka, a local
broker is preferred to a container. With `MNEMOLOG_TEST_CONTAINERS=1` (`make test-containers`), an unavailable server
fails the test instead of skipping it.
"""

from __future__ import annotations

import atexit
import contextlib
import os
from collections.abc import Callable, Mapping
from functools import cache
from typing import NoReturn

import docker
import pytest
from docker.errors import DockerException
from docker.types import Ulimit
from requests.exceptions import RequestException
from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

from deploy.stack.kafka import free_port

KAFKA_IMAGE = "apache/kafka:4.3.1"
REDIS_IMAGE = "redis:7.4"
QDRANT_IMAGE = "qdrant/qdrant:v1.18.3"
REQUIRED = bool(os.environ.get("MNEMOLOG_TEST_CONTAINERS"))
_ENGINE_SECONDS = 3
_PULL_SECONDS = 120
_START_SECONDS = 60


class NotHad(Exception):
    """No container is available. The message gives the reason."""


def require_images() -> None:
    """Abort the run unless Docker is available with all images."""
    try:
        for image in (KAFKA_IMAGE, REDIS_IMAGE, QDRANT_IMAGE):
            _image(image)
    except NotHad as error:
        pytest.exit(f"the tests cannot run in containers: {error}", returncode=1)


def skip_or_fail(reason: str) -> NoReturn:
    """Skip or fail a test whose server is unavailable."""
    if REQUIRED:
        pytest.fail(reason)
    pytest.skip(reason)


@cache
def _engine() -> None:
    """Check that Docker responds. Raises NotHad."""
    try:
        client = docker.from_env(timeout=_ENGINE_SECONDS)
        with contextlib.closing(client):
            client.ping()
    except (DockerException, RequestException) as error:
        message = "no Docker engine answers"
        raise NotHad(message) from error


def _image(name: str) -> None:
    """Pull an image if it is missing. Raises NotHad."""
    _engine()
    try:
        with contextlib.closing(docker.from_env(timeout=_PULL_SECONDS)) as client:
            if not client.images.list(name=name):
                client.images.pull(name)
    except (DockerException, RequestException) as error:
        message = f"the Docker engine does not get the image {name}"
        raise NotHad(message) from error


def kafka(settings: Mapping[str, str]) -> tuple[str, Callable[[], None]]:
    """Start one KRaft broker in a container. Return its address and a stop function. Raises NotHad."""
    _image(KAFKA_IMAGE)
    port = free_port()
    ours = {
        "node.id": "1",
        "process.roles": "broker,controller",
        # The broker connects to itself for transactions, and our mapped port is unavailable inside the container.
        "listeners": "PLAINTEXT://:9092,BROKER://:9094,CONTROLLER://:9093",
        "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port},BROKER://localhost:9094",
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "inter.broker.listener.name": "BROKER",
        "controller.listener.names": "CONTROLLER",
        "controller.quorum.voters": "1@localhost:9093",
        "offsets.topic.replication.factor": "1",
        "transaction.state.log.replication.factor": "1",
        "transaction.state.log.min.isr": "1",
        "group.initial.rebalance.delay.ms": "0",
        **settings,
    }
    container = DockerContainer(KAFKA_IMAGE).with_bind_ports(9092, port)
    for name, value in ours.items():
        container.with_env("KAFKA_" + name.upper().replace(".", "_"), value)
    _started(container, "Kafka Server started")
    return f"127.0.0.1:{port}", container.stop


@cache
def redis() -> str:
    """Return the URL of a Redis container that lasts for the run. Raises NotHad."""
    _image(REDIS_IMAGE)
    container = DockerContainer(REDIS_IMAGE).with_exposed_ports(6379)
    _started(container, "Ready to accept connections")
    atexit.register(container.stop)
    return f"redis://{container.get_container_host_ip()}:{container.get_exposed_port(6379)}/0"


@cache
def qdrant() -> str:
    """Return the URL of a Qdrant container that lasts for the run. Raises NotHad."""
    url, container = start_qdrant()
    atexit.register(container.stop)
    return url


def start_qdrant() -> tuple[str, DockerContainer]:
    """Start Qdrant on a fixed port that survives restarts. Raises NotHad."""
    _image(QDRANT_IMAGE)
    port = free_port()
    container = DockerContainer(QDRANT_IMAGE).with_bind_ports(6333, port).with_env("QDRANT__TELEMETRY_DISABLED", "true")
    container.with_kwargs(ulimits=[Ulimit(name="nofile", soft=65_536, hard=65_536)])
    _started(container, "Qdrant HTTP listening on 6333")
    return f"http://{container.get_container_host_ip()}:{port}", container


def _started(container: DockerContainer, says: str) -> None:
    container.waiting_for(LogMessageWaitStrategy(says).with_startup_timeout(_START_SECONDS))
    try:
        container.start()
    except (DockerException, RequestException, TimeoutError, RuntimeError) as error:
        with contextlib.suppress(DockerException):
            container.stop()
        message = f"the container of {container.image} does not start: {error}"
        if REQUIRED:
            pytest.fail(message)
        raise NotHad(message) from error
