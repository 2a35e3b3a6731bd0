"""A scripted language model that passes all control questions, and the chats from which it learns."""

import json
from dataclasses import dataclass, field

from mnemolog.extraction import controls
from tests.support import models

_ONE_OFF = {message for message, _, is_lasting in controls._REQUESTS if not is_lasting}


@dataclass
class CarefulModel:
    """A fake model that answers from lookup tables.

    `notes` maps a substring of a message to a note, or to a note and its kind. `changes` lists pairs of notes that
    contradict each other. In each `covers` pair, the first note implies the second.
    """

    notes: dict
    changes: list = field(default_factory=list)
    covers: list = field(default_factory=list)
    refused: tuple = ()

    def __call__(self, request):
        question = request.body["messages"][-1]["content"]
        if pair := models.read_pair(request):
            old, new = pair
            asks_for_repeat = "different_or_same" in str(request.body["response_format"])
            models.confirm(request, agrees=(new, old) in self.covers if asks_for_repeat else self.is_change(old, new))
            return

        lines = [json.loads(line) for line in question.splitlines()]
        if "note" in lines[0]:
            models.confirm(request, agrees=self.is_request(lines[0]["message"]))
        elif "new" in lines[0]:
            models.said(request, json.dumps({line["number"]: self.choose(line) for line in lines}))
        else:
            models.said(request, json.dumps({"memories": list(self.read(lines))}))

    def is_change(self, old, new):
        return {old, new} in map(set, [*self.changes, controls._TAKEN_BACK])

    def is_request(self, message):
        return message not in {*_ONE_OFF, *self.refused}

    def choose(self, line):
        for letter, old in line["old"].items():
            if self.is_change(old, line["new"]):
                return f"changed {letter}"
            if {old, line["new"]} in map(set, self.covers):
                return f"same {letter}"
        return "none"

    def read(self, lines):
        """Yield a note for every matching line. Notes from an assistant's line cite the user's reply."""
        for line in (line for line in lines if not line.get("earlier")):
            for note in (note for part, note in self.notes.items() if part in line["text"]):
                text, kind = (note, "fact") if isinstance(note, str) else note
                yield {"text": text, "event": line["event"] + (line["by"] != "user"), "kind": kind}


def say(person, name, *texts, learn=True, created=None):
    """Add alternating messages, starting with the user, and return what is learned."""
    chat = person.conversation(name)
    for nth, text in enumerate(texts):
        chat.add("assistant" if nth % 2 else "user", text, created=created)
    return chat.learn() if learn else None


def take_back(person, name, way):
    """Undo or erase a chat."""
    if way == "undo":
        person.undo(conversation=name).apply()
    else:
        person.conversation(name).delete()


def list_texts(person, **conditions):
    return sorted(entry.text for entry in person.list(**conditions))
