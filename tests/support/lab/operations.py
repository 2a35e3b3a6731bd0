"""The workload's operations. Each makes its requests as a user's program would, and records them in the history."""

import itertools
import random
import secrets
import threading
import time
from collections import defaultdict

from mnemolog import Publisher, SessionEvent
from mnemolog.producers import Accepted, PublishError
from tests.support.lab.deployment import OTHER_TENANT, TENANT
from tests.support.lab.history import Error, FinalState, Lane, Operation
from tests.support.lab.hosts import GATEWAYS, KAFKA, PARTITIONS, get_peer
from tests.support.lab.shell import LabError, wait_for

ROUTES = ("direct", "inbox")
"""The topics to which the two publishers send."""
_RETRY_SECONDS = 0.5
_REPEATED_SHARE = 0.1
"""The share of acknowledged writes that are sent again, as if their answer had been lost."""


class Operations:
    """The operations of one run, on users of its own. They may be called from many threads."""

    def __init__(self, lab):
        self.history = []
        self.stopping = threading.Event()
        self.only_writer = None
        """If set, all HTTP writes go through this gateway."""
        self._lab = lab
        self._run = secrets.token_hex(3)
        self._numbers = itertools.count()
        self._publishers = {
            route: Publisher(KAFKA, tenant=TENANT, actor="agent/lab", inbox=route == "inbox", confirm=False)
            for route in ROUTES
        }
        self._cursor = self._fetch("/audit/changes?limit=1")["latest"]
        self._followed_lists = defaultdict(list)
        self._followed_texts = {}
        self._next_to_erase = None
        self._erased = []
        self.users = self._find_users()

    # ---- lists -------------------------------------------------------------------------------------------------------

    def append(self, gateway, partition):
        """Append an event over HTTP, and read it through the other gateway."""
        append = self._begin_append(partition, Lane("HTTP writes", f"{gateway} {partition}"))
        attempts = random.choice([1, 3, 3])  # Some clients never retry.
        if answer := self._write(append, gateway, "POST", "/events", _make_event(append), attempts):
            append.number, append.visible_at = answer["sequence"], append.ended
            self._read_list(self._begin("read", user=append.user), get_peer(gateway))

    def publish(self, route, partition):
        """Publish an event to Kafka, and read it with its position, as `wait_visible` does."""
        append = self._begin_append(partition, Lane("publishers", f"{route} {partition}"))
        publisher = self._publishers[route]
        for _ in range(4):
            try:
                receipt = publisher.publish(SessionEvent(**_make_event(append)), key=f"{self._run}-{append.value}")
                outcome = publisher.outcome(receipt, timeout=15)
                break
            except PublishError as error:
                append.errors.append(Error(time.monotonic(), type(error).__name__, str(error)))
                if self.stopping.wait(_RETRY_SECONDS):
                    return
        else:
            return

        append.ended = time.monotonic()
        if not isinstance(outcome.result, Accepted):
            append.result = "failed"
            return
        append.number, append.result = outcome.result.facts[-1].sequence, "ok"
        read = self._begin("read", user=append.user, expected=append.value)
        position = {"Mnemolog-Position": receipt.position(outcome), "Mnemolog-Tenant": TENANT}
        self._read_list(read, random.choice(GATEWAYS), position)
        if read.result == "ok":
            append.visible_at = read.ended

    def read(self, gateway, partition):
        lane = Lane("reads", f"{gateway} {partition}")
        self._read_list(self._begin("read", user=self.users[partition], lane=lane), gateway)

    def replay(self, gateway):
        """Read a list from the log instead of the views."""
        replay = self._begin("replay", user=self.users[0])
        if answer := self._get(replay, gateway, f"/audit/replay?user={replay.user}", timeout=6):
            replay.found = [value for _, value in sorted(_parse_list(answer["events"]))]

    def misbehave(self):
        """Read another tenant's list, and append with a wrong expectation. Neither may succeed."""
        gateway = random.choice(GATEWAYS)
        append = self._begin_append(random.randrange(PARTITIONS))
        self._write(append, gateway, "POST", "/events", {**_make_event(append), "expected": 10**6})
        read = self._begin("foreign")
        if answer := self._get(read, gateway, _name_list(append.user), tenant=OTHER_TENANT):
            read.found = answer["items"]

    # ---- memories ----------------------------------------------------------------------------------------------------

    def swap(self, gateway):
        """Read the register, and overwrite it if it still has that version."""
        read = self._begin("get", number=0)
        if not (answer := self._get(read, gateway, self._name_register())):
            return
        for memory in answer["items"]:
            read.number, read.value = memory["version"], memory["text"]
        time.sleep(random.random())  # Give the other writer a chance to get in between.

        swap = self._begin("swap", expected=read.number, value=f"{self._run} {next(self._numbers)}")
        memory = {"user": self.users[0], "key": "register", "text": swap.value, "expected": swap.expected}
        if answer := self._write(swap, gateway, "POST", "/memories", memory):
            swap.number = answer["version"]

    def erase(self):
        """Erase the user who was stored in the previous call, and store the next one."""
        if self._next_to_erase:
            erasure = self._begin("erase", user=self._next_to_erase)
            answer = self._write(
                erasure, random.choice(GATEWAYS), "DELETE", f"/people/{erasure.user}?user={erasure.user}"
            )
            if answer and answer["done"]:
                self._erased.append(erasure.user)
            else:
                erasure.result = "unknown"

        store = self._begin("store", user=f"leaver-{self._run}-{next(self._numbers)}")
        answer = self._write(
            store, random.choice(GATEWAYS), "POST", "/memories", {"user": store.user, "text": store.user}
        )
        self._next_to_erase = answer and store.user

    def look_for_erased(self, gateway):
        if self._erased:
            read = self._begin("look", user=random.choice(self._erased[-3:]))
            if answer := self._get(read, gateway, f"/memories?user={read.user}"):
                read.found = answer["items"]

    # ---- the change feed and the final state -------------------------------------------------------------------------

    def follow(self):
        """Apply the next page of the change feed to the follower's copy, and return whether the page was empty."""
        read = self._begin("follow", lane=Lane("change feed", "follower"))
        if not (page := self._get(read, random.choice(GATEWAYS), f"/audit/changes?after={self._cursor}&limit=1000")):
            return False
        for entry in page["entries"]:
            key, fields = (entry["stream"], entry["subject"]), entry.get("fields", {})
            if entry["what"] == "erased":
                self._followed_texts.pop(key, None)
            elif entry["what"] in {"memory-added", "memory-updated"}:
                self._followed_texts[key] = fields["content"]
            elif entry["what"] == "event-appended" and fields.get("session") == "list":
                number = int(entry["subject"].removeprefix("event/"))
                self._followed_lists[fields["user"]].append((number, fields["body"]["value"]))
        self._cursor = page["latest"]
        return not page["entries"]

    def read_final_state(self):
        """Read everything that the run has written. Raises LabError if the service does not answer."""
        lists = {user: _parse_list(self._fetch(_name_list(user))["items"]) for user in self.users}
        versions = [
            (version["version"], version["text"])
            for memory in self._fetch(self._name_register())["items"]
            for version in self._fetch(f"/memories/{memory['id']}/history")["items"]
        ]
        erased = {user: len(self._fetch(f"/memories?user={user}")["items"]) for user in self._erased}
        wait_for("the end of the change feed", self.follow, 90)
        texts = set(self._followed_texts.values())
        return FinalState(lists, sorted(versions), erased, dict(self._followed_lists), texts, self._lab.verify_log())

    def close(self):
        """Close the publishers, which first deliver their pending events."""
        for publisher in self._publishers.values():
            publisher.close()

    # ---- requests ----------------------------------------------------------------------------------------------------

    def _begin(self, kind, **fields):
        operation = Operation(kind, time.monotonic(), **fields)
        self.history.append(operation)
        return operation

    def _begin_append(self, partition, lane=None):
        return self._begin("append", user=self.users[partition], value=next(self._numbers), lane=lane)

    def _write(self, write, gateway, method, path, body=None, attempts=3):
        """Send a write, retrying with the same key, and return the answer if it succeeds."""
        headers = {"Idempotency-Key": secrets.token_hex(12)}
        for attempt in range(attempts):
            response = self._lab.call(self.only_writer or gateway, method, path, body, headers=headers)
            write.ended = time.monotonic()
            if response.is_success:
                write.result = "ok"
                if random.random() < _REPEATED_SHARE:
                    again = self._lab.call(self.only_writer or get_peer(gateway), method, path, body, headers=headers)
                    write.answers = [_identify_write(one.body) for one in (response, again) if one.is_success]
                return response.body

            write.errors.append(Error(write.ended, response.status, response.body.get("detail", "")))
            is_refused = 400 <= response.status < 500
            # A refused retry proves nothing about the earlier attempts, unless the sequencer has decided it.
            if (is_refused and not attempt) or response.body.get("reason") == "version-mismatch":
                write.result = "failed"
            if is_refused or self.stopping.wait(_RETRY_SECONDS):
                break
        return None

    def _get(self, read, gateway, path, **options):
        """Send a read, and return the answer if it succeeds."""
        response = self._lab.call(gateway, "GET", path, **options)
        read.ended, read.result = time.monotonic(), "ok" if response.is_success else "failed"
        if response.is_success:
            return response.body
        read.errors.append(Error(read.ended, response.status, response.body.get("detail", "")))
        return None

    def _read_list(self, read, gateway, headers=None):
        if answer := self._get(read, gateway, _name_list(read.user), headers=headers):
            read.found = [value for _, value in _parse_list(answer["items"])]

    def _fetch(self, path):
        """Read outside the history, retrying until the service answers."""

        def try_once():
            response = self._lab.call(GATEWAYS[0], "GET", path)
            return response.is_success and response.body

        return wait_for(path, try_once, 90)

    def _name_register(self):
        return f"/memories?user={self.users[0]}&key=register"

    def _find_users(self):
        """Return a new user for each partition, judging by the slot in the answer to a write."""
        users = {}
        for number in range(200):
            event = {"user": f"user-{self._run}-{number}", "session": "probe", "type": "probe"}
            if (response := self._lab.call(GATEWAYS[0], "POST", "/events", event)).is_success:
                slot = int(response.headers["Mnemolog-Position"].partition("/")[0])
                users.setdefault(slot % PARTITIONS, event["user"])
            if len(users) == PARTITIONS:
                return [users[partition] for partition in range(PARTITIONS)]
        message = "the deployment does not accept writes on every partition"
        raise LabError(message)


def _make_event(append):
    return {"user": append.user, "session": "list", "type": "item", "body": {"value": append.value}}


def _name_list(user):
    return f"/events?user={user}&session=list&limit=1000"


def _parse_list(events):
    return [(event["sequence"], event["body"]["value"]) for event in events if event["session"] == "list"]


def _identify_write(answer):
    return [answer.get(name) for name in ("id", "sequence", "version")]
