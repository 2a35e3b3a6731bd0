"""What each event of a coding agent asks of the memory. A prompt begins a turn, and the answer finishes it."""

from __future__ import annotations

import hashlib
import json
import os
import time
from pathlib import Path
from typing import Any

from mnemolog.domain.coding_agents import extract_typed, prepare_text
from mnemolog.hooks.caller import Caller, Refused
from mnemolog.hooks.notes import Notes
from mnemolog.hooks.places import name_project

START, PROMPT, ANSWER = EVENTS = ("SessionStart", "UserPromptSubmit", "Stop")
_GENERAL_AGENT = "assistant"
_BUDGET_TOKENS = 1_200
"""A context of this size stays below the 10,000 characters at which Claude Code cuts it."""
_PREVIOUS_MESSAGES = 4
_GREETING = "Hello"
"""Small talk is not searched for, so its context has only what is given whatever the query."""
_GIVEN_LIMIT = 100


class Conversation:
    """The conversation to which an event belongs."""

    def __init__(
        self, event: dict[str, Any], caller: Caller, notes: Notes, user: str | None, agent: str | None
    ) -> None:
        """Without an `agent`, the project is the agent."""
        notes.agent = agent or notes.agent or name_project(Path(event.get("cwd") or "."))
        self._event = event
        self._caller = caller
        self._notes = notes
        self._name = event["session_id"]
        self._owner = {"user": user, "agent": notes.agent}

    def handle_event(self) -> str:
        """Store what the event says, and return the text to add to the agent's history. Raises MnemologError."""
        handlers = {START: self._start, PROMPT: self._begin_turn, ANSWER: self._finish_turn}
        try:
            return handlers[self._event["hook_event_name"]]()
        finally:
            self._notes.save()

    def _start(self) -> str:
        self._notes.delete_old()
        if self._event.get("source") in {"compact", "clear"}:
            self._notes.clear_history()
            self._notes.save()
        request = {"query": _GREETING, "conversation": self._name, "previous": _PREVIOUS_MESSAGES}
        return self._record_context(self._caller.call_patiently("recall.context", request | self._describe_context()))

    def _begin_turn(self) -> str:
        if not (prompt := prepare_text(extract_typed(self._event.get("prompt") or ""))):
            return ""
        self._notes.question = None
        self._notes.save()  # if this hook runs out of time, the answer must not depend on an earlier question
        key = self._make_key(prompt)
        request = {"name": self._name, "question": prompt, "recent": 0, "skip_last": self._notes.in_view}
        self._notes.add_message()
        try:
            turn = self._caller.call("turns.begin", request | self._describe_context(), key)
        except Refused:  # The search may have failed, and storing needs none.
            question = self._append({"role": "user", "text": prompt}, key)
            self._notes.question = question["id"] if question else None
            raise
        self._notes.question = turn["question"]["id"]
        return self._record_context(turn["context"])

    def _finish_turn(self) -> str:
        answer = prepare_text(self._event.get("last_assistant_message") or "")
        stored = self._store_answer(answer) if answer else None
        if stored and stored.get("withdrawn") and self._notes.given:
            items = self._caller.call_patiently("answers.given", {"id": stored["id"]})["items"]
            self._notes.erased = [item["id"] for item in items if item["status"] == "erased"]
        return ""

    def _store_answer(self, answer: str) -> dict[str, Any] | None:
        key = self._make_key(answer)
        given = self._notes.given[-_GIVEN_LIMIT:]
        # The notes have no texts, so the first answer after an erasure of what was given is withdrawn in any case.
        texts = dict.fromkeys(source["id"] for source in given if source["id"] not in self._notes.erased)
        self._notes.add_message()
        if self._notes.question is None:
            return self._append({"role": "assistant", "text": answer, "given": given}, key, texts=texts)
        request = {"name": self._name, "id": self._notes.question, "answer": answer, "given": given, "texts": texts}
        try:
            return dict(self._caller.call_patiently("turns.finish", request | self._owner, key))
        except Refused as error:
            if error.reason != "not-found":  # The answer to an erased prompt may repeat it.
                raise
        return None

    def _append(self, message: dict[str, Any], key: str, **options: Any) -> dict[str, Any] | None:
        request = {"name": self._name, "messages": [message], **self._owner, **options}
        return next(iter(self._caller.call_patiently("conversations.append", request, key)["items"]), None)

    def _describe_context(self) -> dict[str, Any]:
        return {
            **self._owner,
            "also": [_GENERAL_AGENT],
            "budget": _BUDGET_TOKENS,
            "exclude": self._notes.given,
            "now": time.strftime("%Y-%m-%dT%H:%M:%S%z"),
        }

    def _record_context(self, context: dict[str, Any]) -> str:
        self._notes.add_given(context["items"])
        return str(context["text"])

    def _make_key(self, text: str) -> str:
        """Return the same key for the same event, which comes twice if hooks are installed twice.

        A turn may have several prompts and answers. Their lengths tell them apart, as a key outlives an erasure.
        """
        turn = self._event.get("prompt_id") or self._event.get("turn_id") or os.urandom(16).hex()
        identity = [self._owner, self._name, turn, self._event["hook_event_name"], len(text)]
        return hashlib.sha256(json.dumps(identity).encode()).hexdigest()
