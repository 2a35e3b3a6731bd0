"""Plan which process works on which partition. A pure function, which the leader of a group runs at each rebalance.

1. Every partition has exactly one owner, and in the end the shares of the members that stay differ by at most one.
2. A partition moves only if its owner leaves, or has too many.
3. It moves only to a member that has caught up with it. Until then that member is its standby, and the owner works on.
   A partition without an owner cannot wait.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from pydantic import BaseModel


class Share(BaseModel, frozen=True):
    """A member's part of a plan. `outgoing` are those of its `owned` partitions that wait for a standby."""

    owned: frozenset[int] = frozenset()
    standby: frozenset[int] = frozenset()
    outgoing: frozenset[int] = frozenset()
    generation: int = 0


class Member(BaseModel, frozen=True):
    """What a member reports when it joins. `snapshots` has their sizes; it is None if the role keeps no state."""

    share: Share = Share()
    caught_up: frozenset[int] = frozenset()
    snapshots: Mapping[int, int] | None = None
    leaving: bool = False


def plan_shares(partitions: Collection[int], members: Mapping[str, Member]) -> dict[str, Share]:
    """Return the share of each member."""
    # A member that was frozen still reports its old share, so the newest plan counts.
    by_age = sorted(members, key=lambda name: (members[name].share.generation, name))
    owners = {p: name for name in by_age for p in members[name].share.owned if p in partitions}
    staying = {name: member for name, member in members.items() if not member.leaving}
    targets = (
        _choose_targets(partitions, staying, owners) if staying else dict.fromkeys(partitions, by_age[-1]) | owners
    )
    for partition, name in targets.items():
        if partition not in owners or members[name].snapshots is None or partition in members[name].caught_up:
            owners[partition] = name
    moving = [p for p in partitions if owners[p] != targets[p]]
    return {
        name: Share(
            owned=frozenset(p for p in partitions if owners[p] == name),
            standby=frozenset(p for p in moving if targets[p] == name),
            outgoing=frozenset(p for p in moving if owners[p] == name),
            generation=members[by_age[-1]].share.generation + 1,
        )
        for name in members
    }


def _choose_targets(
    partitions: Collection[int], members: Mapping[str, Member], owners: Mapping[int, str]
) -> dict[int, str]:
    """Return who shall have each partition in the end. Of those with room, it is whoever has the least to replay."""
    targets = {p: name for p, name in owners.items() if name in members}
    counts = Counter(targets.values())
    base_share, spare = divmod(len(partitions), len(members))
    largest_first = sorted(members, key=lambda name: (-counts[name], name))
    room = {name: base_share + (rank < spare) - counts[name] for rank, name in enumerate(largest_first)}
    # Sorted in reverse, members that have caught up come first, then standbys, then the largest snapshots.
    candidates = [
        (p in member.caught_up, p in member.share.standby, (member.snapshots or {}).get(p, 0), p, name)
        for name, member in members.items()
        if room[name] > 0
        for p in partitions
    ]
    for *_, partition, name in sorted(candidates, reverse=True):
        giver = targets.get(partition)
        if room[name] > 0 and (giver is None or room[giver] < 0):
            targets[partition] = name
            room[name] -= 1
            if giver is not None:
                room[giver] += 1
    return targets
