"""Users who share a slot."""

import itertools

from mnemolog.domain.values.ids import slot_of


def find_neighbour(tenant, agent, user="ann", prefix="user"):
    slot = slot_of(tenant, agent, user)
    names = (f"{prefix} {number}" for number in itertools.count())
    return next(name for name in names if slot_of(tenant, agent, name) == slot)
