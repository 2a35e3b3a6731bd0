"""A second user and a second agent, whose data must not change unless a step names it.

The second user talks to the story's agent, and the second agent talks to the story's user. Both get a look-alike of
each item, with the same words, key and chat name. An operation that selects by one of these and forgets the owner
therefore changes their data, and a reader that forgets the owner shows a word that should be gone.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from tests.support.laws.words import Thing


class Owner(NamedTuple):
    user: str
    agent: str


class Bystanders:
    """The bystanders of one story. Their names begin with the story's own, in case a name is matched as a prefix."""

    def __init__(self, name: str) -> None:
        self.user = f"{name} too"
        self.agent = f"{name} as well"
        self._owners: dict[Owner, str] = {}
        self._copied: list[Thing] = []
        self._before: dict[Owner, dict] = {}

    def begin_step(self, story) -> None:
        """Copy the items of earlier steps, and note what each bystander has."""
        owners = {Owner(self.user, story.agent): "user", Owner(story.user, self.agent): "agent"}
        for thing in story.things:
            if thing not in self._copied and not thing.is_shared:  # A shared memory is every user's.
                self._copied.append(thing)
                self._owners |= owners
                for owner in owners:
                    self._copy(story.memory, owner, thing)
        self._before = {owner: self._read(story, owner) for owner in self._owners} if story.is_judged else {}

    def may_change(self, user: str | None = None) -> None:
        """Declare that the step names all data of this user, or all data of the tenant."""
        self._before = {owner: data for owner, data in self._before.items() if user not in {None, owner.user}}

    def judge(self, story) -> Iterator[str]:
        """Yield what the step has changed without naming it."""
        for owner, before in self._before.items():
            after = self._read(story, owner)
            yield from (
                f"changes another {self._owners[owner]}'s {name}" for name in before if before[name] != after[name]
            )

    def _copy(self, memory, owner: Owner, thing: Thing) -> None:
        person = memory.for_user(owner.user)
        if thing.role == "event":
            # A session belongs to a user and not to an agent, so the second agent needs one of its own.
            if owner.user == self.user:
                person.session(thing.topic, agent=owner.agent).add("noted", {"text": thing.text})
            else:
                person.session(self.agent, agent=owner.agent).add("aside")
            return

        person.add(thing.text, agent=owner.agent, key=thing.topic, conversation=thing.chat)
        if thing.chat:
            # The answer lists no sources. Once one of those is gone, an undo counts it as an echo for any agent.
            turn = [{"role": "user", "text": thing.text}, {"role": "assistant", "text": thing.answer}]
            person.conversation(thing.chat, agent=owner.agent).add_many(turn)

    def _read(self, story, owner: Owner) -> dict:
        person = story.memory.for_user(owner.user)
        export = person.export()
        if owner.user != self.user:
            export = {
                "memories": [row for row in export["memories"] if row["agent"] == self.agent],
                "messages": [row for row in export["messages"] if row["agent"] == self.agent],
                "sessions": [row for row in export["sessions"] if row.get("deduplication_key") == self.agent],
            }

        query = " ".join(thing.topic for thing in self._copied)
        hits = [hit for hit in person.search(query, agent=owner.agent, limit=50) if hit.user == owner.user]
        hits += person.search_messages(query, agent=owner.agent, limit=50)
        return export | {"search results": {hit.id for hit in hits}}
