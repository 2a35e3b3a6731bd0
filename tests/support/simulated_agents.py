"""Stand-ins for Claude Code and Codex, which call the hooks in this process.

Their transcripts have the form of the real ones, which `tests/system/hooks/test_coding_agents.py` produces.
"""

import json
import time
from contextlib import closing
from uuid import uuid4

from mnemolog.hooks.caller import Caller
from mnemolog.hooks.events import Conversation
from mnemolog.hooks.state import HookState

OWNER = {"user": "local", "agent": "project:shop"}


class ClaudeCode:
    """Sends one conversation's events, and writes its transcript."""

    turn_field = "prompt_id"

    def __init__(self, root, name=None):
        self.root = root
        self.name = name or str(uuid4())
        self.path = root / f"{self.name}.jsonl"
        self.notices = []
        self.turn = self.leaf = None
        self.marks = []

    def send(self, name, budget=None, **fields):
        event = {"hook_event_name": name, "session_id": self.name, "transcript_path": str(self.path), **fields}
        folder = self.root / "memory"
        with closing(Caller(folder, None, time.monotonic() + 240)) as caller:
            event[self.turn_field] = self.turn
            conversation = Conversation(event, caller, HookState(folder, self.name), *OWNER.values(), budget=budget)
            context = conversation.handle_event()
        self.notices += conversation.notices
        return context

    def start(self, source="startup", **options):
        return self.send("SessionStart", source=source, **options)

    def block(self, prompt, *, during_turn=False):
        self.turn = self.turn if during_turn else str(uuid4())
        return self.send("UserPromptSubmit", prompt=prompt)

    def interrupt(self, prompt):
        context = self.block(prompt)
        self.marks.append(self.leaf)
        self.write_prompt(prompt)
        return context

    def stop(self, answer="Done."):
        self.send("Stop", last_assistant_message=answer)

    def say(self, prompt, answer="Done."):
        context = self.interrupt(prompt)
        self.stop(answer)
        return context

    def append(self, row):
        with self.path.open("a") as file:
            file.write(f"{json.dumps(row)}\n")

    def write_prompt(self, prompt):
        self.write_step("user", promptId=self.turn, message={"role": "user", "content": prompt})
        self.write_step("attachment", attachment={"content": "A long line. " * 20_000})
        self.write_step("assistant", message={"role": "assistant", "content": []})
        self.write_step("system")

    def write_step(self, kind, **fields):
        parent, self.leaf = self.leaf, str(uuid4())
        self.append({"type": kind, "parentUuid": parent, "uuid": self.leaf, "sessionId": self.name, **fields})

    def rewind(self, count):
        self.leaf = self.marks[-count]
        del self.marks[-count:]

    def fork(self):
        """Return the fork. Its transcript appears only after its start, as with `--fork-session`."""
        fork = ClaudeCode(self.root)
        fork.start("fork")
        fork.path.write_text(self.path.read_text().replace(self.name, fork.name))
        fork.leaf = self.leaf
        return fork


class Codex(ClaudeCode):
    turn_field = "turn_id"

    def __init__(self, root, name=None, leaf=0, **header):
        super().__init__(root, name)
        self.leaf = leaf
        self.write_row("session_meta", **header)

    def write_row(self, kind, **payload):
        self.append({"ordinal": self.leaf, "type": kind, "payload": payload})
        self.leaf += 1

    def write_prompt(self, _):
        self.write_row("event_msg", type="item_completed", turn_id=self.turn, item={"type": "UserMessage"})

    def rewind(self, count):
        super().rewind(count)
        self.path = self.root / f"{uuid4()}.jsonl"
        self.write_row("session_meta", history_base={"end_ordinal_exclusive": self.leaf})
        self.start("resume")

    def fork(self):
        fork = Codex(self.root, leaf=self.leaf, forked_from_id=self.name, forked_from_ordinal_exclusive=self.leaf)
        fork.start("fork")
        return fork


class EarlierCodex(Codex):
    def rewind(self, count):
        self.write_row("event_msg", type="thread_rolled_back", num_turns=count)
