"""Every way to read or remove a user's data handles all of it, although each kind of record fills several pages.

These tests matter most in `tests/simulation/test_small_limits.py`, which runs them with pages of a few items.
"""

import json
import re
import uuid

import pytest

from tests.support.audit.follower import Follower
from tests.support.over_http import expect, open_app, open_session
from tests.support.waiting import until

pytestmark = pytest.mark.unit
COUNT = 9
"""More than two pages of the largest size that `tests/support/small_limits` uses."""


class Tenant:
    """Stores records that each contain a unique word, such as `ann-17`. `words` has them all, by user."""

    def __init__(self, app):
        self.send = app.connect(uuid.uuid4().hex)
        self.words = {"ann": set(), "bob": set()}
        self.space, self.session = open_session(self.send, "host")
        for number in range(COUNT):
            for user in self.words:
                self._store_each_kind(user, number)

    def get(self, url):
        return expect(self.send("GET", url))

    def read_feed(self):
        return [*Follower(lambda cursor: self.get(f"/audit/changes?after={cursor}")).catch_up().items.values()]

    def read_feed_backwards(self):
        pages = [self.get("/audit/changes")]
        while cursor := pages[-1].get("next"):
            pages.append(self.get(f"/audit/changes?before={cursor}"))
        return pages

    def read_host_session(self):
        return self.get(f"/api/v2/memory/{self.space}/sessions/{self.session}/events/")

    def _make_word(self, user):
        self.words[user].add(word := f"{user}-{len(self.words[user])}")
        return word

    def _store_each_kind(self, user, number):
        def post(url, **body):
            expect(self.send("POST", url, body))

        # Store one record in a shared container, and one in a container of its own, so that both lists grow.
        for name in ("common", f"own{number}"):
            post("/memories", user=user, agent=name, text=self._make_word(user))
            message = {"role": "user", "text": self._make_word(user)}
            post(f"/conversations/{name}/messages", user=user, messages=[message])
            post("/events", user=user, session=name, type="note", body={"text": self._make_word(user)})

        _, visited = open_session(self.send, "host", self.space)
        for session in (self.session, visited):
            event = {"body": {"content": self._make_word(user)}, "emitter": {"type": "guest", "id": user}}
            post(f"/api/v2/memory/{self.space}/sessions/{session}/events/", **event)
        open_session(self.send, user, self.space, description=self._make_word(user))


def find_words(answer):
    return set(re.findall(r"\b(?:ann|bob)-\d+\b", json.dumps(answer)))


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("many")) as opened:
        yield opened


def test_guarantee_5_exports_audits_and_the_feed_show_every_record(app):
    tenant = Tenant(app)
    everything = tenant.words["ann"] | tenant.words["bob"]

    assert find_words(tenant.get("/people/ann/export")) == tenant.words["ann"]
    assert find_words(tenant.get("/audit/history?user=ann")) == tenant.words["ann"]
    assert find_words(tenant.get("/audit/state?user=ann&as_of=2999-01-01T00:00:00Z")) == tenant.words["ann"]
    assert find_words(tenant.get("/audit/state?as_of=2999-01-01T00:00:00Z")) == everything
    assert find_words(tenant.read_feed()) == everything
    assert find_words(tenant.read_feed_backwards()) == everything


def test_guarantee_7_erasing_a_user_removes_every_record_of_theirs_and_no_other(app):
    tenant = Tenant(app)
    follower = Follower(lambda cursor: tenant.get(f"/audit/changes?after={cursor}")).catch_up()

    assert expect(tenant.send("DELETE", "/people/ann"))["done"]
    assert find_words(tenant.read_host_session()) <= tenant.words["bob"]
    assert find_words(tenant.get("/people/bob/export")) == tenant.words["bob"]
    assert find_words(tenant.get("/audit/state?as_of=2999-01-01T00:00:00Z")) == tenant.words["bob"]

    # The follower and the history only lose hidden records when the eraser has removed them.
    until(lambda: find_words([*follower.catch_up().items.values()]) == tenant.words["bob"])
    until(lambda: find_words(tenant.read_feed_backwards()) == tenant.words["bob"])


def test_guarantee_7_erasing_a_tenant_removes_every_record(app):
    tenant = Tenant(app)

    until(lambda: expect(tenant.send("POST", "/v1/admin/erasures", {"kind": "tenant"}))["done"])
    assert tenant.get("/people")["items"] == []
    until(lambda: not find_words(tenant.read_feed_backwards()))
