"""An ideal learning model, which notes every statement and treats two notes on the same topic as contradictory."""

import re
from contextlib import contextmanager

from tests.support import models
from tests.support.careful_model import CarefulModel
from tests.support.laws.words import TOPICS

_NOTES = {
    r"My (\w+) is ([^.]+)\.": (r"The user's \1 is \2.", "fact"),
    r"Always call my (\w+) (\w+)\.": (r"The user wants their \1 to be called \2.", "wish"),
    r"Please forget my (\w+), (\w+)\.": (r"The user asks \2 to forget their \1.", "retraction"),
    r"Call my (\w+) anything, (\w+)\.": (r"The user lets \2 call their \1 anything.", "retraction"),
}


class Learner(CarefulModel):
    def __init__(self):
        super().__init__(notes={})

    def is_change(self, old, new):
        has_same_topic = any(f" {topic}" in old and f" {topic}" in new for topic in TOPICS.values())
        return (has_same_topic and old != new) or super().is_change(old, new)

    def read(self, lines):
        for line in lines:
            if line["by"] != "user" or line.get("earlier"):
                continue
            for pattern, (note, kind) in _NOTES.items():
                if match := re.match(pattern, line["text"]):
                    yield {"text": match.expand(note), "event": line["event"], "kind": kind}


@contextmanager
def serve_learner():
    """Yield the model's URL."""
    with models.serving() as model:
        model.says = Learner()
        model.before = model.asked.clear  # avoid keeping thousands of requests in memory
        yield model.url
