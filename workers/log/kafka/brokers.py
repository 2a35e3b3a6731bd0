"""Track which brokers still belong to a Kafka cluster, for all clients of a process.

A broker that loses contact with the controller is *replaced*: the cluster removes it from the list of brokers, and
elects other leaders and coordinators. The broker itself hears nothing of this. It keeps answering without errors, from
old data, so only its peers can tell a client to stop using it.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection, Mapping

_log = logging.getLogger(__name__)
CHECK_SECONDS = 4.0
"""How often a process asks a broker for the list of brokers."""
TAKEOVER_SECONDS = 16.0
"""How long a client may fail to make its checks before another one takes over."""
_VALID_SECONDS = 30.0
"""How long a check's result is used. A process without open clients makes no checks, and must not rely on old ones."""


class LiveBrokers:
    """The brokers of one cluster, by id. Clients in several threads share an instance."""

    def __init__(self) -> None:
        self._addresses: Mapping[int, str] = {}
        """The last known address of every broker that was ever listed."""
        self._listed: Collection[int] = ()
        self._live: frozenset[int] = frozenset()
        self._valid_until = -math.inf
        self._silent_until: dict[int, float] = {}
        self._responded_at: dict[int, float] = {}
        self._checker: object = None
        self._checked_at = -math.inf

    @property
    def has_several(self) -> bool:
        """Whether the cluster is known to have more than one broker."""
        return len(self._addresses) > 1

    def is_replaced(self, broker: int) -> bool:
        """Return whether a broker's peers no longer list it."""
        return broker not in self._live and time.monotonic() < self._valid_until

    def is_silent(self, broker: int) -> bool:
        """Return whether a broker has recently failed to respond to this process, so that others should go first."""
        return time.monotonic() < self._silent_until.get(broker, -math.inf)

    def has_responded(self, broker: int, seconds: float) -> bool:
        """Return whether a broker has responded to this process within so many seconds, and not failed since."""
        return not self.is_silent(broker) and time.monotonic() - self._responded_at.get(broker, -math.inf) < seconds

    def is_unchanged(self, listed: Collection[int]) -> bool:
        """Return whether a list of brokers is the one that the last check found."""
        return self._live == frozenset(listed)

    def record_response(self, broker: int) -> None:
        """Record that a broker has responded to a request."""
        self._responded_at[broker] = time.monotonic()
        self._silent_until.pop(broker, None)

    def record_silence(self, broker: int) -> None:
        """Record that a connection attempt or a request has failed."""
        self._silent_until[broker] = time.monotonic() + _VALID_SECONDS

    def list_addresses(self, configured: Collection[str]) -> list[str]:
        """Return the configured addresses and those of the discovered brokers, without the replaced brokers."""
        addresses = self._addresses
        known = dict.fromkeys([*configured, *(addresses[broker] for broker in self._listed if broker in addresses)])
        replaced = {address for broker, address in addresses.items() if self.is_replaced(broker)}
        return [address for address in known if address not in replaced] or list(known)

    def record_addresses(self, addresses: Mapping[int, str]) -> None:
        """Record a list of brokers that may have come from any broker, including a replaced one."""
        self._addresses = {**self._addresses, **addresses}
        self._listed = tuple(addresses)

    def record_live(self, brokers: Collection[int]) -> None:
        """Record that a live broker lists these brokers, so that one that has returned is used again at once."""
        self._live = self._live.union(brokers)

    def record_check(self, lists: Mapping[int, Collection[int]]) -> None:
        """Record which brokers each of the responding brokers has listed.

        A replaced broker's list is old, so only brokers that appear in every list are believed. If no broker has
        responded, all are tried again, because a replaced one may be the only one that has returned.
        """
        if not lists:
            self._valid_until = -math.inf
        elif believed := [lists[broker] for broker in lists if all(broker in listed for listed in lists.values())]:
            live = frozenset(believed[0]).intersection(*believed)
            for broker in sorted((self._live - live) & self._addresses.keys()):
                _log.warning(
                    "the Kafka broker at %s has left its cluster, and is not used until it returns",
                    self._addresses[broker],
                )
            self._live = live
            self._valid_until = time.monotonic() + _VALID_SECONDS

    def start_check(self, client: object) -> bool:
        """Return whether a client should make the next check. One client makes them all, for as long as it is open."""
        now = time.monotonic()
        if self._checker not in (None, client) and now - self._checked_at < TAKEOVER_SECONDS:
            return False
        self._checker, self._checked_at = client, now
        return self.has_several

    def stop_checks(self, client: object) -> None:
        """Let another client make the checks, if this one has been making them."""
        if self._checker is client:
            self._checker = None
