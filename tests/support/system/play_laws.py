"""Run the example stories with an earlier release, and keep their folders. Usage: `play_laws.py TARGET`.

PYTHONPATH selects the release, so the imports below come from it. A JSON file next to each folder records what that
release reads from the folder.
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
    """Return each user's exported records and listings as plain JSON."""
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
    if __version__ == "0.6.0":  # This release lacks the calls and the setting that some stories need.
        del stores.SETTINGS["learn_metadata"]
        stories = [story for story in stories if not any(row in story for row in ("paid", "look up", "with tool"))]

    # Skip the readers, which are slow, because only the stored data matters here.
    engine.read_all = lambda _: defaultdict(set)
    with serve_learner() as url:
        engine.Engine(partial(KeptStore, url, target)).play(map(parse_story, stories))


if __name__ == "__main__":
    play(Path(sys.argv[1]))
