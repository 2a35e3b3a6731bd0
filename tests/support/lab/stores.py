"""Run Redis behind the host name `redis`, in one of three layouts.

- `name`: a master and a replica. A fault promotes the replica and moves the name, as a managed service does.
- `sentinel`: Sentinel promotes the replica, and the name points to HAProxy, which looks for the master.
- `cluster`: three masters with a replica each. The name resolves to all six.
"""

import socket
from contextlib import contextmanager

from deploy.stack.redis_program import redis_program
from tests.support.lab.hosts import ADDRESSES, BALANCER, STORES
from tests.support.lab.shell import wait_for

PAIR = STORES[:2]
CLUSTER_MASTERS, _CLUSTER_REPLICAS = STORES[:3], STORES[3:]
_SENTINEL, _SPARE = STORES[2:4]
_PORT = 6379
_SLOTS = 16_384
_SETTINGS = ["--protected-mode", "no", "--save", "", "--maxmemory", "300mb", "--repl-diskless-sync-delay", "0"]
_CLUSTER_SETTINGS = ["--cluster-enabled", "yes", "--cluster-node-timeout", "5000"]
_SENTINEL_SETTINGS = f"""\
protected-mode no
sentinel monitor views {ADDRESSES[PAIR[0]]} {_PORT} 1
sentinel down-after-milliseconds views 5000
sentinel failover-timeout views 20000
"""
_HAPROXY_SETTINGS = rf"""global
    maxconn 500
listen redis
    bind :{_PORT}
    timeout connect 3s
    timeout client 1h
    timeout server 1h
    balance first
    option tcp-check
    tcp-check send info\ replication\r\n
    tcp-check expect string role:master
    default-server check inter 1s on-marked-down shutdown-sessions
    server first {ADDRESSES[PAIR[0]]}:{_PORT}
    server second {ADDRESSES[PAIR[1]]}:{_PORT}
"""


class Stores:
    """The Redis servers of one layout."""

    def __init__(self, network, processes, folder, layout):
        self._network = network
        self._processes = processes
        self._folder = folder
        self._layout = layout

    def start(self):
        if self._layout == "cluster":
            self._start_cluster()
            return
        self._start_servers(PAIR)
        _ask(PAIR[1], "REPLICAOF", ADDRESSES[PAIR[0]], _PORT)
        self._network.point_name("redis", [PAIR[0]])
        if self._layout == "sentinel":
            self._start_sentinel()

    def settle(self):
        """Wait until each master has a replica. A cluster also gets its original masters back."""
        if self._layout != "cluster":
            wait_for("the Redis replica", lambda: any(map(_is_replicating, PAIR)))
            return
        for master, replica in zip(CLUSTER_MASTERS, _CLUSTER_REPLICAS, strict=True):
            wait_for(f"{master} to be a master", lambda master=master, replica=replica: _fail_back(master, replica))
        wait_for("the cluster", lambda: all("cluster_state:ok" in _ask(node, "CLUSTER INFO") for node in STORES))

    def find_master(self):
        """Return the master of the pair."""
        return next(filter(_is_master, PAIR))

    def find_last_shard(self):
        """Return the last master of the cluster that has data."""
        return [node for node in CLUSTER_MASTERS if "keys=" in _ask(node, "INFO keyspace")][-1]

    @contextmanager
    def fail_over(self, old_master):
        """Promote the replica and move the name. The old master is only demoted at the end of the block."""
        (new_master,) = set(PAIR) - {old_master}
        _ask(new_master, "REPLICAOF NO ONE")
        self._network.point_name("redis", [new_master])
        yield
        self._network.heal()
        _ask(old_master, "REPLICAOF", ADDRESSES[new_master], _PORT)

    @contextmanager
    def replace(self):
        """Point the host name at an empty server for the duration of the block. The old master keeps running."""
        master = self.find_master()
        self._start_servers([_SPARE])
        self._network.point_name("redis", [_SPARE])
        yield master
        self._network.point_name("redis", [master])
        self._processes.kill(_SPARE)

    def _start_servers(self, hosts, *settings):
        for host in hosts:
            (self._folder / host).mkdir(exist_ok=True)
            self._processes.start(host, redis_program(), "--dir", self._folder / host, *_SETTINGS, *settings)
        wait_for("Redis", lambda: all("PONG" in _ask(host, "PING") for host in hosts))

    def _start_sentinel(self):
        (self._folder / "sentinel.conf").write_text(_SENTINEL_SETTINGS)
        (self._folder / "haproxy.cfg").write_text(_HAPROXY_SETTINGS)
        self._processes.start(_SENTINEL, redis_program(), self._folder / "sentinel.conf", "--sentinel")
        self._processes.start(BALANCER, "haproxy", "-db", "-f", "haproxy.cfg")
        self._network.point_name("redis", [BALANCER])
        wait_for("HAProxy", lambda: _is_master(BALANCER))

    def _start_cluster(self):
        self._start_servers(STORES, *_CLUSTER_SETTINGS)
        for shard, master in enumerate(CLUSTER_MASTERS):
            _ask(master, "CLUSTER ADDSLOTSRANGE", shard * _SLOTS // 3, (shard + 1) * _SLOTS // 3 - 1)
        for node in STORES[1:]:
            _ask(STORES[0], "CLUSTER MEET", ADDRESSES[node], _PORT)
        for master, replica in zip(CLUSTER_MASTERS, _CLUSTER_REPLICAS, strict=True):
            command = f"CLUSTER REPLICATE {_ask(master, 'CLUSTER MYID').split()[1]}"
            wait_for("the cluster", lambda replica=replica, command=command: _ask(replica, command).startswith("+OK"))
        self._network.point_name("redis", STORES)


def _ask(host, *words):
    """Send one command on a new connection, and return the raw reply."""
    with socket.create_connection((ADDRESSES[host], _PORT), timeout=5) as line, line.makefile("rb") as replies:
        line.sendall(" ".join(map(str, words)).encode() + b"\r\nQUIT\r\n")
        return replies.read().decode()


def _is_master(host):
    return "role:master" in _ask(host, "INFO replication")


def _is_replicating(host):
    return "master_link_status:up" in _ask(host, "INFO replication")


def _fail_back(master, replica):
    """Return whether a shard has its original roles. If they are swapped, ask the cluster to swap them back."""
    if _is_replicating(master):
        _ask(master, "CLUSTER FAILOVER")
    return _is_master(master) and _is_replicating(replica)
