"""Run a Kafka broker or a replicated cluster without Docker, for tests and the local stack.

1. Maven downloads the jars once, from the `pom.xml` beside this file.
2. The data folder is formatted once, so a restarted broker keeps its data.
3. `start` returns once the broker responds. The broker logs to `kafka.log` in the folder.
4. With a `Login`, all clients, including the broker itself, need TLS and a password.
5. In a cluster, each broker is also a controller, and only responds once a majority is running.
"""

from __future__ import annotations

import base64
import contextlib
import shutil
import socket
import ssl
import struct
import subprocess
import time
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from deploy.stack.fetching import lock_download

_HERE = Path(__file__).parent
LIBRARIES = _HERE.parents[1] / ".stack" / "kafka-libs"
_JAR_COUNT = 47
JAVA_OPTIONS = ["-Xmx384m", "-XX:+UseSerialGC"]
_WAIT_SECONDS = 90.0
_HOST = "127.0.0.1"
_SETTINGS = {
    "process.roles": "broker,controller",
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL",
    "controller.listener.names": "CONTROLLER",
    "broker.heartbeat.interval.ms": "500",
    # A restarted broker cannot rejoin until its old session has timed out, so keep this short.
    "broker.session.timeout.ms": "2000",
    "offsets.topic.replication.factor": "1",
    "offsets.topic.num.partitions": "4",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "transaction.state.log.num.partitions": "4",
    "group.initial.rebalance.delay.ms": "0",
    "num.network.threads": "2",
    "num.io.threads": "4",
    "log.cleaner.dedupe.buffer.size": "16777216",
}
_REPLICATION_SETTINGS = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
}
"""Kafka's recommended settings, which let its internal topics survive the loss of a broker."""
_LOG4J = """\
status = WARN
appender.out.type = Console
appender.out.name = out
appender.out.layout.type = PatternLayout
appender.out.layout.pattern = %d %p %c{1}: %m%n
rootLogger.level = WARN
rootLogger.appenderRef.out.ref = out
"""


class CannotStart(Exception):
    """The broker cannot run on this machine."""


@dataclass(frozen=True, slots=True)
class Login:
    """A broker's users, passwords and PEM files. OAUTHBEARER needs no password. `ca` signs client certificates."""

    certificate: Path
    """A file with the broker's certificates and their key."""
    ca: Path
    users: Mapping[str, str]
    client_certificates: str = "requested"

    @property
    def settings(self) -> Mapping[str, str]:
        """The broker settings that enable these logins. Brokers connect to each other as the first user."""
        name, password = next(iter(self.users.items()))
        users = " ".join(f'user_{user}="{secret}"' for user, secret in self.users.items())
        module = "org.apache.kafka.common.security"
        scram = f"{module}.scram.ScramLoginModule required;"
        return {
            "inter.broker.listener.name": "SASL_SSL",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": (
                f'{module}.plain.PlainLoginModule required username="{name}" password="{password}" {users};'
            ),
            "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config": scram,
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": scram,
            # Kafka's default validator accepts unsigned tokens, and checks their subject and timestamps.
            "listener.name.sasl_ssl.oauthbearer.sasl.jaas.config": (
                f'{module}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="{name}";'
            ),
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(self.certificate),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self.ca),
            "ssl.client.auth": self.client_certificates,
        }

    @property
    def scram(self) -> Sequence[str]:
        """The `--add-scram` arguments that create the users when Kafka's storage tool formats the data folder."""
        return [
            argument
            for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512")
            for name, password in self.users.items()
            for argument in ("--add-scram", f"{mechanism}=[name={name},password={password}]")
        ]


def libraries(folder: Path = LIBRARIES) -> Path:
    """Return the folder with the jars, after downloading them if necessary. Raises CannotStart."""
    if not _has_all_jars(folder):
        with lock_download(folder):
            if not _has_all_jars(folder):
                _fetch(folder)
    return folder


def _has_all_jars(folder: Path) -> bool:
    return len(list(folder.glob("*.jar"))) >= _JAR_COUNT


def _fetch(folder: Path) -> None:
    maven = shutil.which("mvn")
    if maven is None:
        message = f"Kafka's jars are not in {folder}, and mvn, which would fetch them, is not on the path"
        raise CannotStart(message)
    command = [maven, "-q", "-B", "-f", str(_HERE / "pom.xml"), "dependency:copy-dependencies"]
    process = subprocess.run(
        [*command, f"-DoutputDirectory={folder.resolve()}"], capture_output=True, text=True, check=False
    )
    if process.returncode:
        message = f"mvn could not fetch Kafka's jars: {(process.stdout + process.stderr).strip()[:500]}"
        raise CannotStart(message)


def free_port() -> int:
    """Return an unused port, reserved for a server that takes some seconds to start."""
    return reserve_port(0)


def reserve_port(port: int) -> int:
    """Reserve a port for about a minute, or any free port if `port` is 0. Raises OSError if it is in use.

    This leaves the port in TIME_WAIT, so only a server that requests it explicitly with SO_REUSEADDR can bind it.
    """
    with socket.create_server((_HOST, port)) as listener, socket.create_connection(listener.getsockname()):
        listener.accept()[0].close()
        return int(listener.getsockname()[1])


@dataclass(frozen=True, slots=True)
class Node:
    """Describes a broker's place in a cluster: its number (from 1), the controller ports and the cluster id."""

    number: int
    controllers: Sequence[int]
    cluster: str

    @property
    def voters(self) -> str:
        """The controllers, formatted for `controller.quorum.voters`."""
        return ",".join(f"{number}@{_HOST}:{port}" for number, port in enumerate(self.controllers, 1))


def _make_cluster_id() -> str:
    return base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")


class Broker:
    """A Kafka broker. After `kill`, `start` restarts it with the same folder and port."""

    def __init__(
        self,
        folder: Path,
        *,
        port: int = 0,
        settings: Mapping[str, str] | None = None,
        login: Login | None = None,
        jars: Path | None = None,
        node: Node | None = None,
    ) -> None:
        """Configure a broker.

        `settings` overrides the defaults, and `node` places it in a cluster. Raises CannotStart.
        """
        java = shutil.which("java")
        if java is None:
            message = "java is not on the path: Kafka needs 17 or newer"
            raise CannotStart(message)
        jars = jars or libraries()
        self.folder = folder
        self._java = [
            java,
            *JAVA_OPTIONS,
            "-cp",
            f"{jars}/*",
            f"-Dlog4j2.configurationFile={folder / 'log4j2.properties'}",
        ]
        self.port = port or free_port()
        self._node = node or Node(1, [free_port()], _make_cluster_id())
        self._login = login
        self._settings = {**(login.settings if login else {}), **(settings or {})}
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def servers(self) -> str:
        """The address for clients."""
        return f"{_HOST}:{self.port}"

    @property
    def pid(self) -> int | None:
        """The broker's process id, or None if it is not running."""
        return self._process.pid if self._process else None

    def start(self) -> None:
        """Format the folder if it is new, start the broker, and wait until it answers. Raises CannotStart."""
        self.launch()
        self.wait_ready()

    def launch(self) -> None:
        """Format the folder if it is new, and start the broker. Raises CannotStart."""
        self._configure()
        if not (self.folder / "data" / "meta.properties").exists():
            self._format()
        with (self.folder / "kafka.log").open("ab") as log:
            command = self._command("kafka.Kafka", str(self.folder / "server.properties"))
            self._process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def wait_ready(self) -> None:
        """Wait until the broker answers. Raises CannotStart."""
        deadline = time.monotonic() + _WAIT_SECONDS
        while not self._is_answering():
            if self._process is None or self._process.poll() is not None or time.monotonic() > deadline:
                self.kill()
                message = f"Kafka did not start; its last words:\n{self._read_log_tail()}"
                raise CannotStart(message)
            time.sleep(0.1)

    def stop(self) -> None:
        """Stop the broker, and kill it if that takes more than 30 seconds."""
        if self._process is None:
            return
        self._process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(30)
        self.kill()

    def kill(self) -> None:
        """Kill the broker with SIGKILL, to simulate a crash."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def _configure(self) -> None:
        """Write the broker's configuration file. This is repeated on a restart, because the port may have changed."""
        self.folder.mkdir(parents=True, exist_ok=True)
        node = self._node
        kind = "SASL_SSL" if self._login else "PLAINTEXT"
        controller = f"{_HOST}:{node.controllers[node.number - 1]}"
        settings = {
            **_SETTINGS,
            "node.id": str(node.number),
            "listeners": f"{kind}://{self.servers},CONTROLLER://{controller}",
            "controller.quorum.voters": node.voters,
            "log.dirs": str(self.folder / "data"),
            **self._settings,
        }
        properties = "".join(f"{name}={value}\n" for name, value in settings.items())
        (self.folder / "server.properties").write_text(properties, "utf-8")
        (self.folder / "log4j2.properties").write_text(_LOG4J, "utf-8")

    def _format(self) -> None:
        # Use `--cluster-id=ID`, because one in 64 ids starts with a dash, and `-t ID` would parse it as an option.
        arguments = ["format", f"--cluster-id={self._node.cluster}", "-c", str(self.folder / "server.properties")]
        arguments += self._login.scram if self._login else []
        command = self._command("kafka.tools.StorageTool", *arguments)
        process = subprocess.run(command, capture_output=True, text=True, check=False)
        if process.returncode:
            message = f"Kafka's folder could not be formatted: {(process.stdout + process.stderr).strip()[-500:]}"
            raise CannotStart(message)

    def _command(self, main: str, *arguments: str) -> Sequence[str]:
        return [*self._java, main, *arguments]

    def _is_answering(self) -> bool:
        """Return whether the broker responds to an ApiVersions request."""
        # The header has the API key 18, version 0, a correlation id, and -1 for no client id.
        request = struct.pack(">hhih", 18, 0, 1, -1)
        try:
            with self._connect() as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)
                return len(connection.recv(8)) > 0
        except OSError:
            return False

    def _connect(self) -> socket.socket:
        plain = socket.create_connection((_HOST, self.port), timeout=2)
        if self._login is None:
            return plain
        context = ssl.create_default_context(cafile=self._login.ca)
        return context.wrap_socket(plain, server_hostname=_HOST)

    def _read_log_tail(self) -> str:
        return (self.folder / "kafka.log").read_text("utf-8", "replace")[-2_000:]


def start_cluster(folder: Path, count: int = 3, settings: Mapping[str, str] | None = None) -> Sequence[Broker]:
    """Start a cluster and return its brokers, each in its own subfolder. Raises CannotStart."""
    controllers = [free_port() for _ in range(count)]
    cluster = _make_cluster_id()
    settings = {**_REPLICATION_SETTINGS, **(settings or {})}
    brokers = [
        Broker(folder / str(number), settings=settings, node=Node(number, controllers, cluster))
        for number in range(1, count + 1)
    ]
    try:
        for broker in brokers:
            broker.launch()
        for broker in brokers:
            broker.wait_ready()
    except BaseException:
        for broker in brokers:
            broker.kill()
        raise
    return brokers
