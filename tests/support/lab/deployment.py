"""Deploy mnemolog on the lab's servers, and talk to it over HTTP."""

import http.client
import json
import re
import sys
from contextlib import closing
from typing import NamedTuple

from tests.support.lab.brokers import Brokers
from tests.support.lab.hosts import ADDRESSES, APPS, GATEWAYS, WORKERS
from tests.support.lab.network import Network
from tests.support.lab.processes import Processes
from tests.support.lab.shell import LabError, wait_for
from tests.support.lab.stores import Stores

TENANT, OTHER_TENANT = "acme", "other"
_MNEMOLOG = [sys.executable, "-m", "mnemolog.runtime.cli"]


class Response(NamedTuple):
    """An HTTP response. The status is 0 if the server did not answer."""

    status: int
    body: dict
    headers: dict

    @property
    def is_success(self):
        return 200 <= self.status < 300


class Lab:
    """Three brokers, replicated Redis, two gateways and the workers. Creating a lab starts them all."""

    def __init__(self, folder, redis_layout):
        self.network = Network(folder)
        self.processes = Processes(self.network, folder)
        self.brokers = Brokers(self.processes, folder)
        self.stores = Stores(self.network, self.processes, folder, redis_layout)

        self.stores.start()
        self.brokers.start()
        self.stores.settle()
        self._run("topics", "create")
        for host in APPS:
            role = ["worker", WORKERS[host]] if host in WORKERS else ["serve"]
            self.processes.start(host, *_MNEMOLOG, *role, "--data", f"data-{host}")
        self.settle()
        self._tokens = {tenant: self._create_token(tenant) for tenant in (TENANT, OTHER_TENANT)}

    def settle(self):
        """Return to the initial state: replicas are in sync, leaders are spread out, and every process is ready."""
        for host in APPS:
            if not self.processes.is_running(host):
                self.processes.restart(host)
        self.brokers.settle()
        self.stores.settle()
        for host in APPS:
            wait_for(f"{host} to be ready", lambda host=host: self.read_health(host).is_success)

    def call(self, gateway, method, path, body=None, *, headers=None, tenant=TENANT, timeout=25):
        """Make a request to a gateway as a tenant's program."""
        headers = {"Authorization": f"Bearer {self._tokens[tenant]}", **(headers or {})}
        return _request(gateway, method, path, body, headers, timeout)

    def read_health(self, host):
        return _request(host, "GET", "/health/ready", None, {}, timeout=8)

    def verify_log(self):
        """Return what `audit verify` objects to, or "" if it passes."""
        process = self.processes.run(*_MNEMOLOG, "audit", "verify")
        return (process.stdout + process.stderr).strip()[-300:] if process.returncode else ""

    def find_owner(self, role, partition=0):
        """Return the host that works on a partition, according to the workers' logs."""

        def is_owner(host):
            shares = re.findall(r"works on partitions (\[[^]]*\])", self.processes.read_log(host))
            return WORKERS[host] == role and shares and partition in json.loads(shares[-1])

        return wait_for(f"the {role} of partition {partition}", lambda: next(filter(is_owner, WORKERS)), 60)

    def find_projector_group(self):
        """Return the name of the projectors' consumer group, which contains the version of the views."""
        return re.findall(r"mnemolog\.projector\.v\d+", self.processes.read_log("p1"))[-1]

    def _create_token(self, tenant):
        output = self._run("tokens", "create", "--tenant", tenant, "--role", "program", "--role", "auditor")
        return re.search(r"MNEMOLOG_TOKEN=(\S+)", output)[1]

    def _run(self, *arguments):
        process = self.processes.run(*_MNEMOLOG, *arguments)
        if process.returncode:
            message = f"mnemolog {' '.join(arguments)}: {process.stderr.strip()[-400:]}"
            raise LabError(message)
        return process.stdout


def _request(host, method, path, body, headers, timeout):
    """Make one request on a new connection, without retries."""
    port = 8080 if host in GATEWAYS else 9090
    with closing(http.client.HTTPConnection(ADDRESSES[host], port, timeout=timeout)) as connection:
        try:
            connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json", **headers})
            response = connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            return Response(0, {"detail": repr(error)}, {})
    try:
        return Response(response.status, json.loads(content or b"{}"), response.headers)
    except ValueError:
        return Response(response.status, {"detail": content.decode(errors="replace")}, response.headers)
