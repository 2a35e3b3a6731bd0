"""Test features required by managed services: Kafka token logins, and TLS Redis Cluster redirects to IP addresses."""

import asyncio
import base64
import contextlib
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

import pytest
from cryptography import x509
from redis import Redis, RedisError

from deploy.stack.kafka import free_port
from deploy.stack.redis_program import redis_program
from mnemolog.cli.main import main
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.transport import RedisTransport
from tests.support.certificates import Authority
from tests.support.secured import USER
from tests.support.system.deciding import Deciding
from tests.support.waiting import until

pytestmark = pytest.mark.system


def encode(document):
    return base64.urlsafe_b64encode(json.dumps(document).encode()).decode().rstrip("=")


class TokenEndpoint(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.forms.append(parse_qs(self.rfile.read(int(self.headers["content-length"])).decode()))
        known = self.headers["authorization"] == f"Basic {base64.b64encode(b'client:a%3Asecret').decode()}"
        token = f"{encode({'alg': 'none'})}.{encode({'sub': USER, 'iat': time.time() - 9, 'exp': time.time() + 600})}."
        self.send_response(200 if known else 401)
        self.end_headers()
        self.wfile.write(json.dumps({"access_token": token, "expires_in": 600} if known else {}).encode())

    def log_message(self, *_):
        pass


def test_both_kafka_clients_log_in_with_the_same_oauth_token(secured, tmp_path, monkeypatch, capsys, caplog, request):
    endpoint = ThreadingHTTPServer(("127.0.0.1", 0), TokenEndpoint)
    endpoint.forms = []
    threading.Thread(target=endpoint.serve_forever, daemon=True).start()
    request.addfinalizer(endpoint.server_close)
    request.addfinalizer(endpoint.shutdown)
    cluster = secured.kafka.topics(1)
    settings = {"runtime": "kafka", "kafka": cluster.servers, "topic_prefix": cluster.prefix, "kafka_tls": "true"}
    settings |= {"kafka_ca": secured.authority.ca, "kafka_sasl": "OAUTHBEARER", "kafka_user": "client"}
    settings |= {"kafka_password": "a:secret", "kafka_oauth_scope": "kafka", "kafka_oauth_extensions": "pool=one"}
    settings |= {"kafka_oauth_url": f"http://127.0.0.1:{endpoint.server_port}/token"}
    for name, value in settings.items():
        monkeypatch.setenv(f"MNEMOLOG_{name.upper()}", str(value))
    assert main(["topics", "check"]) == 0
    command = {"type": "memory.add-memory.v1", "target": {"agent": "a", "invoker": "i"}, "parts": [{"content": "tea"}]}
    (tmp_path / "commands.jsonl").write_text(json.dumps(command))
    with Deciding(cluster, tmp_path) as deciding:
        assert main(["publish", str(tmp_path / "commands.jsonl"), "--tenant", "acme"]) == 0
        assert len(deciding.facts()) == 1
    assert endpoint.forms == [{"grant_type": ["client_credentials"], "scope": ["kafka"]}]

    monkeypatch.setenv("MNEMOLOG_KAFKA_PASSWORD", "wrong")
    assert main(["topics", "check"]) == 1
    assert "MNEMOLOG_KAFKA_OAUTH_URL returned 401" in capsys.readouterr().err + caplog.text


@pytest.mark.parametrize(("name", "trusted"), [("localhost", True), ("elsewhere.test", False)])
def test_redirect_to_an_ip_address_verifies_the_configured_hostname(name, trusted, tmp_path, request):
    authority, ports, nodes = Authority(tmp_path), [(free_port(), free_port()) for _ in range(2)], []
    for host, (port, bus) in zip(("localhost", name), ports, strict=True):
        pair = authority._issue(str(port), [(x509.SubjectAlternativeName([x509.DNSName(host)]), False)])
        options = f"--port 0 --bind 127.0.0.1 --tls-port {port} --cluster-port {bus} --tls-cluster yes"
        options += f" --cluster-enabled yes --cluster-config-file {port}.conf --tls-auth-clients no"
        options += f" --tls-cert-file {pair.certificate} --tls-key-file {pair.key} --tls-ca-cert-file {authority.ca}"
        process = subprocess.Popen([redis_program(tls=True), *options.split()], cwd=tmp_path, stdout=subprocess.DEVNULL)
        nodes.append(Redis("127.0.0.1", port, ssl=True, ssl_cert_reqs="none", ssl_check_hostname=False, protocol=2))
        for undo in (process.wait, process.kill, nodes[-1].close):
            request.addfinalizer(undo)

    def is_up():
        with contextlib.suppress(RedisError):
            return all(node.ping() for node in nodes)

    until(is_up)
    nodes[1].execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16_383)
    nodes[0].execute_command("CLUSTER", "MEET", "127.0.0.1", *ports[1])
    until(lambda: all(b"cluster_state:ok" in node.execute_command("CLUSTER", "INFO") for node in nodes))

    async def ask():
        wire = RedisTransport(connect(f"rediss://localhost:{ports[0][0]}", ssl_ca_certs=str(authority.ca)))
        try:
            return await wire.ask(("SET", "key", "value"), ("GET", "key"))
        finally:
            await wire.close()

    with contextlib.nullcontext() if trusted else pytest.raises(Unavailable, match="mismatch"):
        assert asyncio.run(ask()) == [b"OK", b"value"]
