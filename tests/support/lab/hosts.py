"""The lab's hosts and their addresses. Each host is a network namespace that runs one process."""

PARTITIONS = 4
BROKERS = ["k1", "k2", "k3"]
STORES = ["r1", "r2", "r3", "r4", "r5", "r6"]
BALANCER = "lb"
SERVERS = [*BROKERS, *STORES, BALANCER]

GATEWAYS = ["g1", "g2"]
WORKERS = {
    "s1": "sequencer",
    "s2": "sequencer",
    "p1": "projector",
    "p2": "projector",
    "rt1": "router",
    "rt2": "router",
    "re": "retention",
}
APPS = [*GATEWAYS, *WORKERS]
"""The hosts that run mnemolog."""
CLIENT = "client"
"""The host of the lab's own process, which runs the workload."""
HOSTS = [*SERVERS, *APPS, CLIENT]

# The resolver sorts a name's addresses by their common prefix with the caller's. These ranges make all prefixes equal.
ADDRESSES = {
    **{host: f"10.77.0.{number}" for number, host in enumerate(SERVERS, 10)},
    **{host: f"10.77.0.{number}" for number, host in enumerate([*APPS, CLIENT], 130)},
}
SPARE_ADDRESS = "10.77.0.99"
SUBNET = "10.77.0.0/24"
KAFKA = ",".join(f"{broker}:9092" for broker in BROKERS)


def all_except(*hosts):
    return [host for host in HOSTS if host not in hosts]


def get_peer(host):
    """Return the other host with the same role."""
    return host[:-1] + {"1": "2", "2": "1"}[host[-1]]
