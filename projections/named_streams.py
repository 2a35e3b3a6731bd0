"""Look up the streams of a user's session or conversation by its name, so that a replay reads only those streams."""

from __future__ import annotations

from mnemolog.domain.aggregates import named_session
from mnemolog.domain.ports.audit import NamedStreams
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.values.ids import parse_id, partition_of, slot_in, slot_of
from mnemolog.projections.owner_paging import find_agents, find_slots, match_fields
from mnemolog.projections.views import keys


class NameLookup:
    """Finds streams by their current name, including those being erased, which a replay must report as erased."""

    def __init__(self, store: Store, partitions: int) -> None:
        self._store = store
        self._partitions = partitions

    async def __call__(self, tenant: str, user: str, session: str | None, conversation: str | None) -> NamedStreams:
        """Look up a session and a conversation by name, across all agents. The session's space is included."""
        streams = await self._find_session(tenant, user, session) if session else set()
        if not conversation:
            return NamedStreams(streams, set())

        streams |= await self._find_conversations(tenant, user, conversation)
        return NamedStreams(streams, await find_slots(self._store, self._partitions, tenant, user, None))

    async def _find_session(self, tenant: str, user: str, name: str) -> set[str]:
        """Find a session by name. Sessions from DataRobot's SDKs use their id as the name."""
        streams = set()
        partition = partition_of(named_session.find_slot(tenant, user), self._partitions)
        for _, key, space in await self._store.page(partition, keys.by_invoker(keys.NAMED_SPACES, tenant, user)):
            sessions = await self._store.page(partition, keys.index(keys.NAMED_SESSIONS, tenant, space["id"], name))
            streams |= {key, *(session_key for _, session_key, _ in sessions)}

        if parse_id(name) == name:
            key = keys.session(tenant, name)
            (row,) = await self._store.rows(partition_of(slot_in(name), self._partitions), [key])
            if row and "space" in row:
                streams |= {key, keys.space(tenant, row["space"])}
        return streams

    async def _find_conversations(self, tenant: str, user: str, name: str) -> set[str]:
        streams = set()
        for source in await find_agents(self._store, self._partitions, "messages", tenant, user):
            agent, _ = source.owner or ("", "")
            partition = partition_of(slot_of(tenant, agent, user), self._partitions)
            messages = keys.by_key_or_group("messages", tenant, "group", name, agent, user)
            for time, _, _ in await self._store.page(partition, messages, limit=1, newest_first=True):
                # A conversation's row is keyed by its stream, and indexed by the time of its newest message.
                index = keys.by_owner("conversations", tenant, agent, user)
                rows = await self._store.page(
                    partition, index, limit=1, matches=match_fields(group=name), after=(time, "")
                )
                streams |= {key for _, key, _ in rows}
        return streams
