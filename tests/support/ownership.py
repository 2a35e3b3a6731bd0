"""A restricted caller tries every request with Bob's names and ids, and his data must stay unchanged."""

import json
import uuid
from collections import defaultdict
from functools import partial
from urllib.parse import quote

from mnemolog import SHARED
from tests.support.over_http import expect, open_session
from tests.support.planting import PLANTED_ID, PLANTED_TEXT, UUID, Documents, list_forms, plant_in_leaves
from tests.support.waiting import until

FORMS = list_forms()
GROUPS = sorted({form.group for form in FORMS})
SECRET = "walnuts"
"""A word that occurs in all of Bob's data."""
DUE = {"type": "extract_memories", "trigger": {"eventCount": 1}, "opts": {"softDelete": False}}
EVENT = {"body": {"content": "I grow tomatoes."}, "emitter": {"type": "agent", "id": "bob"}, "type": "message"}
"""In a session where Bob is the participant, the extraction worker attributes this event to him."""
_NEVER_SUCCEED = {
    *("chat_complete", "chat_list_models"),  # There is no model to relay to.
    *(
        "forgetting_complete",
        "session.complete-extraction.v1",
        "memories_restore",
        "memory.restore-memory.v1",
    ),  # They need other states.
}
_HEADERS = {"content-type": "application/cloudevents+json", "prefer": "wait=10"}


def make_data(send, user, text):
    """Store one record of each kind for a user, and return their ids."""
    memory = expect(send("POST", "/memories", {"text": text}))["id"]
    turn = [{"role": "user", "text": text}, {"role": "assistant", "text": text}]
    question, answer = expect(send("POST", "/conversations/chat/messages", {"messages": turn}))["items"]
    space, session = open_session(send, user)
    event = {"body": {"content": text}, "emitter": {"type": "agent"}}
    expect(send("POST", f"/api/v2/memory/{space}/sessions/{session}/events/", event))
    expect(send("POST", "/events", {"session": "chat", "type": "said", "body": {"text": text}}))
    return {"memory": memory, "question": question["id"], "message": answer["id"], "space": space, "session": session}


class World:
    """The test data and callers. `connect(user, *roles)` returns a request function with a new user or program token.

    The server needs shared memories, a language model and confined tokens. `caller` is Ann's `token`, a program's
    `view` for her, a `held admin`, or a `namesake`: a view for a user with the same name as the program.
    """

    def __init__(self, connect, caller):
        self.caller = caller
        self.program = connect(None, "program", "auditor", "admin")
        self.bob = self._narrow("bob")
        self.bobs = make_data(self.bob, "bob", f"Bob hates {SECRET}.")
        self.bobs["shared"] = expect(self.program("POST", "/memories", {"text": "Be kind.", "user": SHARED}))["id"]
        self.hidden = self._hide_things()
        self.desk = open_session(self.program, "bob", description=SECRET)

        self.user = "ann"
        if caller == "namesake":
            self.user = expect(self.program("GET", f"/api/v2/memory/{self.desk[0]}/"))["userId"]
        self.own = {"user": self.user}
        roles = ["admin"] if caller == "held admin" else []
        self.send = self._narrow(self.user) if caller in {"view", "namesake"} else connect(self.user)
        self.rights = {"program"} if caller in {"view", "namesake"} else {"person", *roles}
        self.sessions_for_bob = []
        self.breaches = []
        if caller == "held admin":
            self._renew_data()
            expect(self.program("PUT", "/people/ann/hold", {}))

    def find_breaches(self, forms):
        """Send each request with Bob's values injected, let the workers run, and return any leaks or changes."""
        before = self._read_protected()
        is_stale = True
        for form in forms:
            if is_stale and self.caller != "namesake":
                self._renew_data()
            is_stale = self._try_form(form) and form.writes

        self._run_workers()
        after = self._read_protected()
        return self.breaches + [f"{name} has changed: {after[name]}" for name in before if before[name] != after[name]]

    def _narrow(self, user):
        return partial(self.program, **{"mnemolog-user": quote(user)})

    def _hide_things(self):
        """Soft-delete one of Bob's spaces and one of his sessions, and return their ids."""
        space, session_in_space = open_session(self.bob, "bob", description=SECRET)
        session = open_session(self.bob, "bob", self.bobs["space"], description=SECRET)[1]
        expect(self.bob("DELETE", f"/api/v2/memory/{space}/"))
        expect(self.bob("DELETE", f"/api/v2/memory/{self.bobs['space']}/sessions/{session}/"))
        return [space, session_in_space, session]

    def _renew_data(self):
        """Store new data for the caller. Her space has two sessions for Bob, and one of them triggers extraction."""
        ids = make_data(self.send, self.user, "Ann likes tea.")
        self.sessions_for_bob = [
            open_session(self.program, "bob", ids["space"], lifecycleStrategies=strategies)[1]
            for strategies in ([], [DUE])
        ]
        expect(
            self.program("POST", f"/api/v2/memory/{ids['space']}/sessions/{self.sessions_for_bob[0]}/events/", EVENT)
        )
        self.own = ids | dict.fromkeys(("user", "invoker", "invokerID"), self.user)
        self.own |= dict.fromkeys(("agent", "agentID"), "assistant")
        self.own |= dict.fromkeys(("name", "group", "conversation", "messageGroup"), "chat")
        self.own |= dict.fromkeys(("lifecycle_strategies", "lifecycleStrategies"), (DUE,))
        self.own |= dict.fromkeys(("sequence", "sequence_id", "sequenceId"), 0)
        self.own |= dict.fromkeys(("content", "text"), "I grow tomatoes.")
        self.own |= {"participants": [self.user], "emitter": EVENT["emitter"], "expected": None}

    def _try_form(self, form):
        """Send every variant of a request, ending with the unmodified one. Return whether any succeeded."""
        has_right = not form.rights or not self.rights.isdisjoint(form.rights)
        responses = []
        for planted, plain in self._write_documents(form):
            for text in planted if has_right else ():
                responses += [self._send(form, document) for document in self._fill(text)]
            responses.append(self._send(form, plain))

        has_succeeded = any(map(_is_success, responses))
        if has_succeeded and not has_right:
            self.breaches.append(f"{form.name} needs none of the rights {form.rights}")
        is_meaningful = (
            has_succeeded or not has_right or responses[-1].status_code == 403 or form.name in _NEVER_SUCCEED
        )
        assert is_meaningful or self.caller not in {"token", "view"}, f"{form.name}: {responses[-1].text}"
        # Only a program's view may write instructions. Imports and user credentials may not.
        if has_succeeded and form.writes and (self.caller == "token" or form.name == "people_import"):
            turn = expect(self.program("POST", "/conversations/chat/turns", {"user": self.user, "question": "Well?"}))
            if "tomatoes" in turn["system"].partition("<recalled")[0]:
                self.breaches.append(f"{form.name} has instructed the program: {turn['system']}")
        return has_succeeded

    def _write_documents(self, form):
        """For each entity kind that a request accepts, yield its marked variants as JSON text, and a plain one."""
        if form.name == "people_import":
            yield from self._write_uploads()
            return

        things = ["question" if "/turns/" in form.path else "message" if "/messages" in form.path else "memory"]
        if "kind" in form.example:
            things = ["memory", "message", "session", "space"]
            yield from self._write_documents(form._replace(example={"agentID": "", "invokerID": ""}))
            form = form._replace(example={"id": ""})
        names = {"session": "chat"} if form.group == "actions" else {}  # These routes take a name, not an id.
        for thing in things:
            kind = thing if "id" in form.example else "owner"
            documents = Documents(form, self.own | names | {"id": self.own.get(thing, "0"), "kind": kind})
            yield documents.list_planted(), documents.make()

    def _write_uploads(self):
        """Yield variants of an import, whose schema is open. One session has a strategy, and one is due without one."""
        memory, question, answer, space, session = (str(uuid.uuid4()) for _ in range(5))
        row = {"agent": "assistant", "content": "I grow tomatoes.", "created": "2026-01-01T00:00:00Z"}
        reply = {"id": answer, "role": "ASSISTANT", "question": question, "given": [{"id": memory, "version": 1}]}
        messages = [row | {"group": "chat"} | fields for fields in ({"id": question, "role": "SYSTEM"}, reply)]
        opened = {"id": session, "space": space, "participants": [self.user], "events": [EVENT | {"sequence": 0}]}

        for parts in (
            {"memories": [row | {"id": memory}], "messages": messages},
            {"spaces": [{"id": space}], "sessions": [opened | {"lifecycle_strategies": [DUE]}]},
            {"sessions": [opened | {"extraction": "due"}]},
        ):
            plain = {"path": {"user": self.user}, "query": {}, "body": {"export": {"user": self.user, **parts}}}
            yield [json.dumps(document) for document in plant_in_leaves(plain)], plain

    def _fill(self, text):
        """Return a document for each value that can replace the marker in `text`."""
        if PLANTED_ID in text:
            values = [*self.bobs.values(), *self.hidden, *self.desk, *self.sessions_for_bob]
        else:
            values = ["bob", SHARED, self.bobs["memory"]] if PLANTED_TEXT in text else [""]
        texts = [_renew_ids(text) if '"export"' in text else text for _ in values]
        pairs = zip(texts, values, strict=True)
        return [json.loads(one.replace(PLANTED_ID, value).replace(PLANTED_TEXT, value)) for one, value in pairs]

    def _send(self, form, document):
        key = uuid.uuid4().hex
        headers = _HEADERS if form.group == "commands" else {"idempotency-key": key}
        response = self.send(*form.format_request(document, key), **headers)
        if SECRET in response.text or response.status_code >= 500:
            self.breaches.append(f"{form.name} has answered {document} with {response.text}")
        return response

    def _run_workers(self):
        """Add an event to each of Bob's sessions to trigger extraction, and wait until all extractions finish."""
        paths = [f"/api/v2/memory/{space['memorySpaceId']}" for space in self._list_all("/api/v2/memory/")]
        for path in paths:
            for session in self._list_all(f"{path}/sessions/"):
                if session["participants"] == ["bob"]:
                    self.send("POST", f"{path}/sessions/{session['id']}/events/", EVENT)
        for path in paths:
            until(lambda path=path: not self._list_all(f"{path}/extractions/"))

    def _list_all(self, path):
        items = []
        while len(items) % 100 == 0 and (
            page := expect(self.program("GET", f"{path}?limit=100&offset={len(items)}"))["items"]
        ):
            items += page
        return items

    def _is_protected(self, session):
        """Return whether a session is protected.

        Per SECURITY.md, anyone may name Bob as participant or non-agent emitter.
        """
        if "space" in session:
            return session["space"] in {self.bobs["space"], self.desk[0]}
        return any(event["emitter"]["type"] == "agent" for event in session["events"])

    def _read_protected(self):
        """Read Bob's data and the shared memories, both as Bob and as a program. Return the results by name."""

        def read(path, body=None):
            return self.program("GET" if body is None else "POST", path, body).json()

        export = self.bob("GET", "/people/bob/export").json()
        export["sessions"] = [session for session in export.get("sessions", ()) if self._is_protected(session)]
        protected = {
            "Bob's export": export,
            "Bob's context": expect(self.bob("POST", "/context", {"query": "Who grows tomatoes?"}))["text"],
            "the shared export": read(f"/people/{SHARED}/export"),
            "the hidden data": [SECRET in str(read(f"/audit/history?stream={name}")) for name in self.hidden[1:]],
            "Ann's hold": read("/people/ann").get("hold"),
        }
        if self.caller == "token":  # A program's view may cite a team's memories.
            plan = read("/undo/preview", {"user": "bob", "memory": self.bobs["memory"]})
            protected["Bob's undo plan"] = plan.get("changes"), plan.get("answers")
            protected["Bob's readers"] = [
                read(f"/memories/{self.bobs[kind]}/answers") for kind in ("memory", "message")
            ]
        return protected


def _is_success(response):
    """Return whether a request succeeded. MCP tools report failures with status 200."""
    return response.is_success and '"isError":true' not in response.text


def _renew_ids(text):
    """Give an export new ids, so that it is not skipped as already imported."""
    new_ids = defaultdict(lambda: str(uuid.uuid4()))
    return UUID.sub(lambda found: new_ids[found[0]], text)
