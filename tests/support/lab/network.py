"""Build the lab's network, and cut it.

The lab runs in its own network, mount and process namespaces (`ISOLATE`). It therefore has no link to the machine's
network, resolves names only from its own files, and sets firewall rules and sysctls only for its own hosts. When the
lab's process ends for any reason, the kernel removes all of its hosts and kills their processes.
"""

import os
import socket
from contextlib import contextmanager

from tests.support.lab.hosts import ADDRESSES, APPS, CLIENT, HOSTS, SERVERS, SUBNET
from tests.support.lab.shell import LabError, run

ISOLATE = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
"""The prefix for the command that builds a `Network`."""
IDLE_SECONDS = 240
"""The servers' firewall forgets a connection after this much idle time, as Azure's does."""
_SWITCH = "switch"
_HOSTS_FILE_BYTES = 2_000
_RULES = """table inet lab {
    chain cuts { type filter hook input priority 0; }
    chain tracking { type filter hook input priority 1; ct state new accept; }
}"""


class Network:
    """The hosts, joined by a bridge. The calling process becomes the client host."""

    def __init__(self, folder):
        """Build the network. Raises LabError unless the process was started with `ISOLATE`."""
        if os.getpid() != 1 or "eth0" in dict(socket.if_nameindex()).values() or run("ip", "route").strip():
            message = "the lab must run in namespaces of its own; start it with `make network`"
            raise LabError(message)

        self._folder = folder / "hosts"
        self._folder.mkdir()
        (self._folder / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        self._names = {host: [host] for host in HOSTS}
        self._write_hosts_file()
        run("mount", "-t", "tmpfs", "lab", "/run")  # `ip netns` keeps its names there.
        for name in ("hosts", "nsswitch.conf"):
            run("mount", "--bind", self._folder / name, f"/etc/{name}")

        run("ip", "netns", "add", _SWITCH)
        self._configure(_SWITCH, "link add bridge0 up type bridge")
        for host in HOSTS:
            run("ip", "netns", *(["attach", host, os.getpid()] if host == CLIENT else ["add", host]))
            self._configure(_SWITCH, f"link add to-{host} type veth peer name eth0 netns {host}")
            self._configure(_SWITCH, f"link set to-{host} master bridge0 up")
            self._configure(host, "link set lo up", "link set eth0 up", f"address add {ADDRESSES[host]}/24 dev eth0")
            self._filter(host, _RULES)
        for host in SERVERS:
            self._set_tracking(host, "timeout_established", IDLE_SECONDS)

    def on(self, host, *command):
        """Return a command line that runs on a host."""
        return ["ip", "netns", "exec", host, *map(str, command)]

    def point_name(self, name, targets):
        """Make a name resolve to these hosts or addresses, in this order."""
        self._names[name] = targets
        self._write_hosts_file()

    def drop(self, sources, targets, port=None):
        """Drop the packets from `sources` when they arrive at `targets`, so that no sender gets an error."""
        only_port = f"tcp dport {port}" if port else ""
        for target in targets:
            if senders := [source for source in sources if source != target]:
                self._filter(target, f"add rule inet lab cuts ip saddr {_format_set(senders)} {only_port} drop")

    def cut(self, these, those=HOSTS):
        """Drop the packets between two groups of hosts, in both directions."""
        self.drop(those, these)
        self.drop(these, those)

    def heal(self):
        for host in HOSTS:
            self._filter(host, "flush chain inet lab cuts")

    @contextmanager
    def forget_idle_connections(self):
        """Make the servers drop the packets of client connections that have been idle for `IDLE_SECONDS`."""
        for host in SERVERS:
            self._set_tracking(host, "loose", 0)
            self._filter(host, f"add rule inet lab cuts ip saddr {_format_set([*APPS, CLIENT])} ct state invalid drop")
        yield
        for host in SERVERS:
            self._set_tracking(host, "loose", 1)

    @contextmanager
    def move(self, host, address):
        """Give a host a new address under the same name, and make its old address silent."""
        # A broker sends transaction markers to itself, and such connections still come from the old address.
        self._filter(host, f"add rule inet lab cuts iifname eth0 ip daddr {ADDRESSES[host]} drop")
        self._configure(
            host, f"address replace {address}/24 dev eth0", f"route replace {SUBNET} dev eth0 src {address}"
        )
        self.point_name(host, [address])
        yield
        self.heal()
        self.point_name(host, [host])
        # The new address stays, so that its connections keep working.
        self._configure(host, f"route replace {SUBNET} dev eth0 src {ADDRESSES[host]}")

    def _write_hosts_file(self):
        lines = [f"127.0.0.1 localhost {socket.gethostname()}"]
        lines += [f"{ADDRESSES.get(one, one)} {name}" for name, targets in self._names.items() for one in targets]
        path = self._folder / "hosts"
        path.touch()
        # The file is mounted, so it cannot be replaced. Truncating it would let a lookup find it empty.
        with path.open("r+") as file:
            file.write("\n".join(lines).ljust(_HOSTS_FILE_BYTES, "\n"))

    def _configure(self, host, *lines):
        run("ip", "-netns", host, "-batch", "-", script="\n".join(lines) + "\n")

    def _filter(self, host, rules):
        run(*self.on(host, "nft", "-f", "-"), script=rules + "\n")

    def _set_tracking(self, host, name, value):
        run(*self.on(host, "sysctl", f"net.netfilter.nf_conntrack_tcp_{name}={value}"))


def _format_set(hosts):
    return "{ " + ", ".join(ADDRESSES[host] for host in hosts) + " }"
