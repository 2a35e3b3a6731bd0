"""Send one event through every pair of entry points that share a credential, also across an upgrade."""

import itertools
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from mnemolog import Memory
from tests.support.system import event_attempts
from tests.support.system.reading import run, serving, unpack_release

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]
TODAY = Path(__file__).parents[3]
RELEASES = {"0.9.0": "5c20a730", "0.10.0": "e61095e3"}
FIRST = ("post", "file", "short line", "publisher")
SECOND = (*FIRST, "post from another source", "file from another source")
RETRY, NEW = "retry", "new"
IF_EQUAL = "a retry if the content is equal, and otherwise new"
RELATIONS = {
    #              post       file   short line  publisher  post, other source  file, other source
    "post":       (RETRY,     RETRY, NEW,        NEW,       NEW,                NEW),
    "file":       (IF_EQUAL,  RETRY, RETRY,      RETRY,     IF_EQUAL,           RETRY),
    "short line": (IF_EQUAL,  RETRY, RETRY,      RETRY,     IF_EQUAL,           RETRY),
    "publisher":  (IF_EQUAL,  RETRY, RETRY,      RETRY,     IF_EQUAL,           RETRY),
}  # fmt: skip
"""How the second attempt (column) relates to the first (row). 0.10.0 differs only in a post followed by a file."""
RESULTS = {
    RETRY: {"same": "repeated", "erased": "repeated", "corrected": "key-reused"},
    IF_EQUAL: {"same": "repeated", "erased": "repeated", "corrected": "stored"},
    NEW: {"same": "stored", "erased": "stored", "corrected": "stored"},
}
DATA = {
    "memories.add.v1": lambda text: {"text": text},
    "events.add.v1": lambda text: {"session": "run", "type": "note", "body": {"text": text}},
    "conversations.add.v1": lambda text: {"conversation": "chat", "messages": [{"role": "user", "text": text}]},
}


class Case(NamedTuple):
    kind: str
    first: str
    second: str
    change: str

    @property
    def user(self):
        return "-".join(self).replace(" ", "_")

    def make_attempt(self, entrance, text, *, erase=False):
        entrance, _, other_source = entrance.partition(" from ")
        event = {"specversion": "1.0", "type": self.kind, "source": other_source or "agent/shop", "id": self.user}
        return entrance, event | {"data": {"user": self.user, **DATA[self.kind](text)}}, erase

    def predict(self, release):
        first = "publisher" if release == "0.9.0" else self.first  # 0.9.0 ignored every source.
        relation = RELATIONS[first][SECOND.index(self.second)]
        if self.kind == "conversations.add.v1":
            # Sources can only be told apart for turns that this release has stored.
            has_other_source = (release, first, self.second) == ("today", "post", "post from another source")
            relation = NEW if has_other_source and self.change != "erased" else RETRY
        return RESULTS[relation][self.change]


CASES = [*itertools.starmap(Case, itertools.product(DATA, FIRST, SECOND, RESULTS[RETRY]))]


def serve(source, folder):
    return serving(source, "--no-auth", data=folder, tenant_rate=0)


def attempt(source, http, attempts):
    command = [sys.executable, "-P", event_attempts.__file__, str(http.base_url)]
    environment = os.environ | {"PYTHONPATH": str(source)}
    return json.loads(subprocess.check_output(command, input=json.dumps(attempts), env=environment, text=True))


def count_stored(memory, case):
    if case.kind == "memories.add.v1":
        return memory.count(user=case.user)
    if case.kind == "events.add.v1":
        return len(memory.session("run", user=case.user).events())
    return len(memory.conversation("chat", user=case.user).messages())


@pytest.mark.parametrize("release", [*RELEASES, "today"])
def test_guarantee_3_an_event_is_stored_as_expected_for_every_pair_of_entry_points(release, tmp_path):
    source = unpack_release(RELEASES[release], tmp_path / "release") if release in RELEASES else TODAY
    firsts = [case.make_attempt(case.first, "tea", erase=case.change == "erased") for case in CASES]
    with serve(source, tmp_path / "data") as http:
        assert set(attempt(source, http, firsts)) == {"stored"}

    seconds = [case.make_attempt(case.second, "coffee" if case.change == "corrected" else "tea") for case in CASES]
    with serve(TODAY, tmp_path / "data") as http, Memory(str(http.base_url)) as memory:
        results = dict(zip(CASES, attempt(TODAY, http, seconds), strict=True))
        assert {case: result for case, result in results.items() if result != case.predict(release)} == {}
        for case, result in results.items():
            assert count_stored(memory, case) == (case.change != "erased") + (result == "stored"), case
    assert json.loads(run(TODAY, "audit", "verify", "--json", data=tmp_path / "data"))["differences"] == 0
