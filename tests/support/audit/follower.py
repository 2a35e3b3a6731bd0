"""A change feed consumer that follows the documented protocol exactly."""

from itertools import islice


class Follower:
    """Keeps each item's fields by stream and subject. `fetch(cursor)` returns the JSON of a page or of an error."""

    def __init__(self, fetch):
        self.fetch = fetch
        self.cursor = "start"
        self.items = {}
        self.restarts = 0

    def catch_up(self):
        while True:
            page = self.fetch(self.cursor)
            if "detail" in page:
                assert page["reason"] == "start-again", page
                assert self.cursor != "start"
                self.cursor, self.items = "start", {}
                self.restarts += 1
                continue

            for entry in page["entries"]:
                self._apply(entry)
            self.cursor = page["latest"]
            if not page["entries"]:
                return self

    def list_events(self, user):
        events = [item for (_, subject), item in self.items.items() if "event/" in subject]
        return [event for event in events if event.get("user") == user and not event.get("withdrawn")]

    def _apply(self, entry):
        key = entry["stream"], entry["subject"]
        verb = entry["what"].rpartition("-")[2]
        if verb in {"added", "appended", "created"} and "fields" in entry:
            assert key not in self.items, f"{key} was delivered twice"
            self.items[key] = dict(entry["fields"])
        elif verb == "erased":
            self.items.pop(key, None)
        elif verb == "deleted":
            self._hide(*key)
        elif key in self.items:
            self.items[key] |= entry.get("fields", {})

    def _hide(self, stream, subject):
        """Remove an item and its contents: a session's events, or a space's sessions and their events."""
        self.items.pop((stream, subject), None)
        streams = {key[0] for key, item in self.items.items() if item.get("space") == subject}
        if stream.endswith(subject):
            streams.add(stream)
        self.items = {key: item for key, item in self.items.items() if key[0] not in streams}


class EventCopy:
    """A copy of the events and memories, kept with `Memory.changes`."""

    def __init__(self):
        self.cursor = "start"
        self.events, self.spaces, self.memories, self.kinds = {}, {}, {}, set()

    def read(self, memory, limit=None):
        for change in islice(memory.changes(after=self.cursor), limit):
            if change.event:
                self.events[change.id, change.sequence] = change.event
            elif change.kind == "event":
                self.events.pop((change.id, change.sequence), None)
            elif change.what == "session-created":
                self.spaces[change.id] = change.fields["space"]
            elif change.kind in {"session", "space"} and change.removed:
                gone = {change.id} | {session for session, space in self.spaces.items() if space == change.id}
                self.events = {key: event for key, event in self.events.items() if event.session_id not in gone}
            elif change.kind == "memory" and change.removed:
                self.memories.pop(change.id, None)
            elif change.kind == "memory" and "content" in change.fields:
                self.memories[change.id] = change.fields["content"]
            self.kinds.add(change.what)
            self.cursor = change.cursor

    def compare(self, memory):
        """Catch up, and check that the copy equals what queries return."""
        self.read(memory)
        stored = {(event.session_id, event.sequence): event for event in memory.events()}
        assert self.events == stored, [pair for pair in self.events.items() if pair not in stored.items()]
        assert self.memories == {entry.id: entry.text for entry in memory.iterate()}
        assert self.events
