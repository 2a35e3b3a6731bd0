"""Servers that require TLS and a login: Kafka with SASL, and Redis with an ACL user."""

from __future__ import annotations

import contextlib
import hashlib
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis

from deploy.stack.kafka import Broker, CannotStart, Login, free_port
from deploy.stack.redis_program import redis_program
from tests.support.brokers import Kafka
from tests.support.certificates import Authority, Pair
from tests.support.containers import skip_or_fail
from tests.support.used_servers import note_server
from tests.support.waiting import until

USER, PASSWORD = "mnemolog", 'two words: "a/b@c#%d"'
"""A password with characters that could break a URL or a settings file."""
_PLAIN = "a-password"
PASSWORDS = {USER: _PLAIN} | {
    role: f"{role}-password"
    for role in (
        "router",
        "sequencer",
        "projector",
        "vectors",
        "gateway",
        "retention",
        "extraction",
        "agent",
        "direct",
        "auditor",
    )
}
"""Kafka's users. The first is a superuser, and the others need ACLs."""
_RULES = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": f"User:{USER};User:ANONYMOUS",  # ANONYMOUS is the broker's connection to its controller
}


@dataclass(frozen=True)
class Secured:
    """Both servers and their credentials."""

    authority: Authority
    stranger: Authority
    client: Pair
    kafka: Kafka
    redis: Mapping[str, Any]

    @property
    def settings(self) -> dict[str, Any]:
        """The connection settings for both servers."""
        return {**self.kafka.settings, **self.redis}


@contextlib.contextmanager
def started(folder: Path) -> Iterator[Secured]:
    """Start both servers with new certificates, or skip with the reason."""
    authority, stranger = Authority(folder), Authority(folder, "strangers")
    server, client = authority.server(), authority.client()
    try:
        program = redis_program(tls=True)
        broker = Broker(folder / "kafka", settings=_RULES, login=Login(server.both, authority.ca, PASSWORDS))
    except CannotStart as error:
        skip_or_fail(f"no servers with TLS: {error}")
    with contextlib.ExitStack() as stopping:
        broker.start()
        stopping.callback(broker.stop)
        version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout.split()[2]
        note_server("Kafka and Redis with TLS", f"a local broker at {broker.servers} (SASL_SSL), {program} {version}")
        url = stopping.enter_context(_redis(folder, server, authority))
        kafka = {
            "kafka_tls": True,
            "kafka_ca": str(authority.ca),
            "kafka_sasl": "SCRAM-SHA-512",
            "kafka_user": USER,
            "kafka_password": _PLAIN,
        }
        redis_ = {
            "redis": url,
            "redis_user": USER,
            "redis_password": PASSWORD,
            "redis_ca": str(authority.ca),
            "redis_certificate": str(client.certificate),
            "redis_key": str(client.key),
        }
        yield Secured(authority, stranger, client, Kafka(broker.servers, broker, kafka), redis_)


@contextlib.contextmanager
def _redis(folder: Path, server: Pair, authority: Authority) -> Iterator[str]:
    """Start a TLS-only Redis that requires a client certificate and has one user. Yield its URL."""
    port = free_port()
    home = folder / "redis"
    home.mkdir()
    settings = home / "redis.conf"
    settings.write_text(
        f"""\
        port 0
        tls-port {port}
        bind 127.0.0.1
        tls-cert-file {server.certificate}
        tls-key-file {server.key}
        tls-ca-cert-file {authority.ca}
        tls-auth-clients yes
        user default off
        user {USER} on #{_hashed(PASSWORD)} ~* &* +@all
        dir {home}
        appendonly yes
        save ""
        """.replace("        ", "")
    )
    with (home / "log").open("wb") as log:
        process = subprocess.Popen([redis_program(tls=True), settings], stdout=log, stderr=log)
    try:
        client = authority.client("probe")
        url = f"rediss://127.0.0.1:{port}/0"
        with redis.Redis.from_url(
            url,
            username=USER,
            password=PASSWORD,
            ssl_ca_certs=str(authority.ca),
            ssl_certfile=str(client.certificate),
            ssl_keyfile=str(client.key),
        ) as probe:

            def is_up() -> bool:
                assert process.poll() is None, (home / "log").read_text()[-2_000:]
                try:
                    return probe.ping()
                except redis.exceptions.ConnectionError:
                    return False

            until(is_up)
        yield url
    finally:
        process.terminate()
        process.wait()


def _hashed(password: str) -> str:
    return hashlib.sha256(password.encode()).hexdigest()
