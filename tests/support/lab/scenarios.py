"""The scenarios that the lab can run, and the parts into which they are grouped.

A scenario is named after its fault, such as `leader`. A suffix, as in `stale-broker.2`, names a repetition. In
`combination-7`, the seed 7 chooses a fault, and also kills, pauses or restarts one of mnemolog's processes during it.
"""

import random
import re
import time
from dataclasses import dataclass

from tests.support.lab.broker_faults import (
    BROKER_CUTS,
    ROUTINE_EVENTS,
    STALE_BROKERS,
    STALE_LAST_REPLICA,
    STALE_TAKEOVER,
)
from tests.support.lab.fault import Fault
from tests.support.lab.hosts import APPS, WORKERS
from tests.support.lab.redis_faults import REDIS_FAULTS, REDIS_MOVES
from tests.support.lab.worker_faults import WORKER_CUTS

_STALE_FAULTS = [*STALE_BROKERS, STALE_TAKEOVER, STALE_LAST_REPLICA]
FAULTS = {
    fault.name: fault
    for fault in [*BROKER_CUTS, *ROUTINE_EVENTS, *_STALE_FAULTS, *WORKER_CUTS, *REDIS_FAULTS, *REDIS_MOVES]
}
_PARTS = {
    "brokers": [fault.name for fault in [*BROKER_CUTS, *ROUTINE_EVENTS]],
    # Whether a client picks the stale broker depends on chance.
    "stale": [fault.name + suffix for suffix in ("", ".2", ".3") for fault in _STALE_FAULTS],
    "workers": [fault.name for fault in WORKER_CUTS],
    "redis": [fault.name for fault in [*REDIS_MOVES, *REDIS_FAULTS]],
    "combinations": [f"combination-{seed}" for seed in range(1, 13)],
}
PARTS = {
    "release": [
        *("mute-broker", "handback", "idle", "stale-broker", "stale-broker-for-gateways", "stale-broker-at-takeover"),
        *("sequencer-from-broker", "projector-from-redis", "redis-loses-writes", "redis-split-projector"),
        *("combination-3", "combination-4", "combination-8", "cluster-first-node", "cluster-split"),
    ],
    **_PARTS,
    "all": [name for names in _PARTS.values() for name in names],
}
"""`release` takes about 40 minutes. It has one fault for each mechanism that handles failures."""

_ACTIONS = ("killed", "paused", "restarted")
_COMBINED_FAULTS = (
    STALE_BROKERS,
    BROKER_CUTS,
    STALE_BROKERS,
    [*WORKER_CUTS, *(fault for fault in REDIS_FAULTS if fault.redis_layout != "sentinel")],
)
"""Successive seeds take their faults from these groups in turn. Stale brokers are the most dangerous."""
_VICTIM_WEIGHTS = {"sequencer": 4, "projector": 2}


@dataclass(frozen=True)
class Disruption:
    """What happens to one of mnemolog's processes. The times are fractions of the fault's duration."""

    host: str
    action: str
    start: float
    length: float

    def __str__(self):
        return f"{self.host} ({WORKERS.get(self.host, 'gateway')}) is {self.action}"

    def perform(self, processes, fault_seconds):
        """Wait for the start, and return when the process is running again."""
        time.sleep(self.start * fault_seconds)
        if self.action == "paused":
            with processes.pause(self.host):
                time.sleep(self.length * fault_seconds)
            return

        if self.action == "killed":
            processes.kill(self.host)
            time.sleep(self.length * fault_seconds)
        else:
            processes.stop(self.host)
        processes.restart(self.host)


@dataclass(frozen=True)
class Scenario:
    name: str
    fault: Fault
    disruption: Disruption | None = None

    @property
    def description(self):
        return f"{self.fault.description}; {self.disruption}" if self.disruption else self.fault.description

    @property
    def is_survivable(self):
        """Whether service must resume during the fault. A disruption may remove the only healthy process of a role."""
        return self.fault.is_survivable and self.disruption is None


def parse_scenario(name):
    """Return the scenario with a name. Raises ValueError."""
    if match := re.fullmatch(r"combination-(\d+)", name):
        return _combine(name, int(match[1]))
    if (match := re.fullmatch(r"([a-z-]+)(\.\d+)?", name)) and match[1] in FAULTS:
        return Scenario(name, FAULTS[match[1]])
    message = f"{name} is neither a part nor a scenario; see --list"
    raise ValueError(message)


def _combine(name, seed):
    """Derive a scenario from a seed. Any twelve successive seeds pair each action with each group of faults."""
    choices = random.Random(seed)
    fault = choices.choice(_COMBINED_FAULTS[seed % len(_COMBINED_FAULTS)])
    (host,) = choices.choices(APPS, [_VICTIM_WEIGHTS.get(WORKERS.get(host), 1) for host in APPS])
    start, length = choices.uniform(0.05, 0.6), choices.uniform(0.1, 0.35)
    return Scenario(name, fault, Disruption(host, _ACTIONS[seed % len(_ACTIONS)], start, length))
