"""A script that plays the laws' examples with an earlier release, and keeps the folders: `play_laws.py TARGET`.

PYTHONPATH names the release, so the imports below are that release's. Beside each folder, a JSON file has what the
release itself reads from it.
"""

import json
import shutil
import sys
from collections import defaultdict
from functools import partial
from pathlib import Path

from mnemolog import __version__
from tests.support.laws import engine, stores
from tests.support.laws.examples import EXAMPLES
from tests.support.laws.learner import serve_learner
from tests.support.laws.steps import parse_story


def read_users(memory):
    """Return each user's exported records, and what their lists show, as plain JSON."""
    users = {}
    for person in memory.people():
        export = memory.export(user=person.user)
        users[person.user] = {
            "memories": export["memories"],
            "messages": export["messages"],
            "current": [entry.id for entry in memory.list(user=person.user)],
            "retired": [entry.id for entry in memory.list(user=person.user, retired=True)],
            "conversations": [chat.name for chat in memory.conversations(user=person.user, agent=person.user)],
        }
    return json.loads(json.dumps(users, default=str))


class KeptStore(stores.FolderStore):
    def __init__(self, learner_url, target):
        super().__init__(learner_url)
        self.callback(self._keep, target / str(len(list(target.glob("*.json")))))

    def _keep(self, copy):
        copy.with_suffix(".json").write_text(json.dumps(read_users(self.memory)))
        self.memory.close()
        shutil.move(self._folder, copy)


def play(target):
    stories = list(EXAMPLES.values())
    if __version__ == "0.6.0":  # It predates the laws, and lacks the calls and the setting that some rows need.
        del stores.SETTINGS["learn_metadata"]
        stories = [story for story in stories if not any(row in story for row in ("paid", "look up", "with tool"))]

    # Only what the rows store matters here, and the readers would take most of the time.
    engine.read_all = lambda _: defaultdict(set)
    with serve_learner() as url:
        engine.Engine(partial(KeptStore, url, target)).play(map(parse_story, stories))


if __name__ == "__main__":
    play(Path(sys.argv[1]))
