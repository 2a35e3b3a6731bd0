"""A change feed consumer that follows the documented protocol exactly."""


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
        return [item for (_, subject), item in self.items.items() if "event/" in subject and item.get("user") == user]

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
