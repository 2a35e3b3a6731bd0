"""Measure what hooks add to real prompts, and whether they recall rules and facts when needed.

    python -m bench.hook_contexts TRANSCRIPTS [--contexts FILE]

TRANSCRIPTS is a folder with one developer's transcripts for one project. The older half of the conversations is the
history, and the rest are replayed through the hooks.

Ten model-written facts and two rules are planted in the history. A steering prompt is a follow-up of up to four words
without a question mark. The hooks were tuned on these facts, and on one developer's public transcripts from the branch
entire/checkpoints/v1 of github.com/entireio/cli.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import closing
from itertools import cycle, groupby, pairwise
from pathlib import Path

from mnemolog import Memory
from mnemolog.client.importer.items import Chat, ExportedMessage
from mnemolog.client.importer.reading import read_exports
from mnemolog.hooks.caller import Caller
from mnemolog.hooks.events import ANSWER, PROMPT, START, Conversation
from mnemolog.hooks.state import HookState

_USER, _AGENT = "local", "project:bench"
_TOKEN_CHARACTERS = 4
_SHORT_WORDS = 4
_TIMEOUT_SECONDS = 600
_FACTS = (  # Model-written test facts: (statement, key phrase, question, instruction).
    ("the load balancer drops idle connections after 75 seconds", "75 seconds",
     "when does the load balancer drop a connection?", "keep the connection through the load balancer alive"),
    ("translations live in the Weblate project called Puffin", "Puffin",
     "where are our translations kept?", "pull the newest translations and rebuild"),
    ("the ARM build needs zig as its cross compiler, gcc miscompiles it", "zig",
     "which compiler do we use for ARM?", "set up the cross compiler for the ARM build"),
    ("crash reports go to the Sentry project named osprey", "osprey",
     "where do crash reports end up?", "send panics from the daemon as crash reports"),
    ("the Debian package must still install on bullseye", "bullseye",
     "which Debian do we have to support?", "raise the dependencies of the Debian package"),
    ("we gave up on SQLite for the cache because NFS breaks its locks", "NFS",
     "why is the cache not in SQLite?", "move the cache into a SQLite file"),
    ("the demo account is wiped every Sunday at 03:00", "03:00",
     "when is the demo account reset?", "seed the demo account with sample data"),
    ("the mail provider rejects attachments above 7 MB", "7 MB",
     "how large may a mail attachment be?", "mail the weekly report as an attachment"),
    ("the macOS binary is notarized with the profile called walrus", "walrus",
     "how do we notarize for macOS?", "notarize the new macOS binary"),
    ("the colour palette has to stay readable for Tomas, who has deuteranopia", "Tomas",
     "is anybody on the team colour blind?", "pick a new colour palette for the warnings"),
)  # fmt: skip
_RULES = (  # Model-written: a rule, and a prompt that needs it.
    ("squash your commits before opening a pull request", "open the PR"),
    ("tests must not touch the network", "cover the updater with a test"),
)


class Developer:
    """Sends events like a coding agent, and records each conversation's added context."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.given: defaultdict[str, str] = defaultdict(str)

    def send(self, session: str, name: str, **fields: str) -> str:
        """Send an event, and return the text that it adds."""
        event = {"hook_event_name": name, "session_id": session, **fields}
        with closing(Caller(self._folder, None, time.monotonic() + _TIMEOUT_SECONDS)) as caller:
            text = Conversation(event, caller, HookState(self._folder, session), _USER, _AGENT).handle_event()
        self.given[session] += text
        return text

    def say(self, session: str, prompt: str) -> str:
        """Send a prompt, starting its conversation first if needed."""
        if session not in self.given:
            self.send(session, START, source="startup")
        return self.send(session, PROMPT, prompt=prompt)

    def check(self, session: str, prompt: str, words: str) -> bool:
        """Send a prompt, and return whether `words` appear in any context that the agent has received."""
        self.say(session, prompt)
        return words in self.given[session]


def read_conversations(folder: Path) -> list[list[ExportedMessage]]:
    """Return the prompts and final answers, oldest conversation first, without duplicates from forks."""
    chats = [item for item in read_exports([folder]) if isinstance(item, Chat)]
    seen: set[tuple[str, str | None]] = set()
    conversations = []
    for chat in sorted(chats, key=lambda chat: chat.messages[-1].created or ""):
        messages = [message for message in chat.messages if (message.text, message.created) not in seen]
        seen |= {(message.text, message.created) for message in messages}
        runs = [list(run) for _, run in groupby(messages, lambda message: message.role)]
        conversations.append([message for run in runs for message in (run if run[0].role == "user" else run[-1:])])
    return [messages for messages in conversations if messages]


def _store_history(memory: Memory, history: Sequence[list[ExportedMessage]]) -> None:
    """Store the conversations, with a planted fact at the end of some."""
    for number, messages in enumerate(history):
        rows = [{"role": message.role, "text": message.text, "created": message.created} for message in messages]
        for statement, *_ in _FACTS[number :: len(history)]:
            rows += [rows[-1] | {"role": "user", "text": statement}, rows[-1] | {"role": "assistant", "text": "Noted."}]
        memory.conversation(f"history {number}", user=_USER, agent=_AGENT).add_many(rows)
    memory.wait_indexed(user=_USER, agent=_AGENT)


def _is_short(text: str) -> bool:
    return len(text.split()) <= _SHORT_WORDS and "?" not in text


def _count_torn_replies(context: str, replies: set[str]) -> int:
    """Count short replies that were recalled without their question."""
    return sum(
        line.partition("] user: ")[2] in replies and not ("] assistant" in above and "?" in above)
        for above, line in pairwise(context.splitlines())
    )


def measure(
    conversations: Sequence[list[ExportedMessage]], memory: Memory, developer: Developer
) -> tuple[dict[str, float], list[dict[str, str]]]:
    """Return the figures, and each replayed prompt with its context."""
    half = len(conversations) // 2
    _store_history(memory, conversations[:half])
    for rule, _ in _RULES:
        developer.say("rules", f"remember: {rule}")
        developer.send("rules", ANSWER, last_assistant_message="Noted.")
    replayed = {f"replayed {number}": messages for number, messages in enumerate(conversations[half:])}
    contexts = []
    steered = []
    for session, messages in replayed.items():
        for number, message in enumerate(messages):
            if message.role == "assistant":
                developer.send(session, ANSWER, last_assistant_message=message.text)
                continue
            context = developer.say(session, message.text)
            contexts.append({"conversation": session, "prompt": message.text, "context": context})
            if number and _is_short(message.text):
                steered.append(bool(context))
        memory.wait_indexed(user=_USER, agent=_AGENT)
    added = "\n".join(developer.given[session] for session in replayed)
    replies = {
        " ".join(reply.text.split())
        for messages in conversations
        for question, reply in pairwise(messages)
        if question.role == "assistant" and "?" in question.text and _is_short(reply.text)
    }
    running = cycle(replayed)
    figures = {
        "prompts": len(contexts),
        "tokens per prompt": len(added) / _TOKEN_CHARACTERS / len(contexts),
        "prompts that get anything": statistics.mean(bool(entry["context"]) for entry in contexts),
        "steering prompts that get anything": statistics.mean(steered or [0]),
        "torn replies per 100 prompts": 100 * _count_torn_replies(added, replies) / len(contexts),
        "rules": statistics.mean(developer.check(next(running), prompt, rule) for rule, prompt in _RULES),
        # Every second instruction starts a new conversation.
        "facts for an order": statistics.mean(
            developer.check(f"new {number}" if number % 2 else next(running), order, word)
            for number, (_, word, _, order) in enumerate(_FACTS)
        ),
        "facts for a question": statistics.mean(
            developer.check(next(running), question, word) for _, word, question, _ in _FACTS
        ),
    }
    return figures, contexts


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("transcripts", type=Path)
    parser.add_argument("--contexts", type=Path, help="write each prompt and its context to this file, to be read")
    options = parser.parse_args()
    conversations = read_conversations(options.transcripts)
    if len(conversations) < 2:  # noqa: PLR2004 -- one for the history, and one to replay
        parser.error(f"{options.transcripts} needs the transcripts of at least two conversations")
    with tempfile.TemporaryDirectory() as root, Memory(Path(root) / "memory") as memory:
        os.environ["XDG_STATE_HOME"] = root  # The hooks store their state here.
        figures, contexts = measure(conversations, memory, Developer(Path(root) / "memory"))
    if options.contexts:
        options.contexts.write_text("".join(f"{json.dumps(entry)}\n" for entry in contexts), encoding="utf-8")
    sys.stdout.write(json.dumps({name: round(value, 2) for name, value in figures.items()}, indent=1) + "\n")


if __name__ == "__main__":
    main()
