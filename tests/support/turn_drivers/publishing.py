"""Turns of an agent that reads through a server, and writes only by posting events to `/commands`."""

import json
import uuid
from contextlib import ExitStack

import httpx

from mnemolog import Memory
from tests.support.served_folder import serve_folder
from tests.support.turn_drivers.base import CALL, RESULT, Driver
from tests.support.turns import call_tool
from tests.support.waiting import until


class PublishingDriver(Driver):
    title = "Publishing"
    limits = {
        "erasure_during_a_run": "Only the sources in `given` are checked, so apply the erasure plan again.",
    }
    notes = {
        "blocked_question": "Publish the question after it passes the guardrail.",
        "regeneration": "Through the gateway.",
        "edit": "Through the gateway.",
        "edit_of_the_first_question": "Through the gateway.",
    }

    def __init__(self, memory, folder, script):
        super().__init__(memory, folder, script)
        self._stack = ExitStack()
        url, token = self._connect()
        self.memory = self._stack.enter_context(Memory(url, token=token))
        self._talk = self.memory.conversation(self.conversation, user=self.user)

    def ask(self, *texts):
        self._questions = {uuid.uuid4().hex: text for text in texts}
        self.retry()

    def ask_blocked(self, text):
        self._talk.context(text)

    def retry(self):
        *_, (key, question) = self._questions.items()
        context = self._talk.context(question, timezone=self.timezone)
        prompt = [context.text, *(message.text for message in self._talk.messages(withdrawn=False))]
        for event_id, text in self._questions.items():
            self._publish(event_id, {"role": "user", "content": text})
        # A real agent would not wait here, but the test may modify the question while the model is generating.
        until(lambda: question in [message.text for message in self._talk.messages()])

        link = {"question": key, "given": [{"id": item.id, "version": item.version} for item in context.items]}
        while (reply := self.script.answer([*prompt, *self._questions.values()])) is CALL:
            call_id = uuid.uuid4().hex
            self._publish(call_id, call_tool(call_id), **link)
            self._publish(f"{call_id}-result", {"role": "tool", "tool_call_id": call_id, "content": RESULT}, **link)
        self._publish(f"{key}-answer", {"role": "assistant", "content": reply, "metadata": {"turn": key}}, **link)

        # Wait for the answer, because the test reads it immediately.
        answers = until(lambda: [message for message in self._talk.messages() if message.metadata == {"turn": key}])
        self._question_id = answers[0].question

    def regenerate(self):
        turn = self._talk.regenerate(self._question_id)
        turn.finish(self.script.answer(turn.messages))

    def edit(self, text):
        turn = self._talk.begin_turn(text, edits=self._question_id)
        turn.finish(self.script.answer(turn.messages))

    def close(self):
        self._stack.close()

    def _publish(self, event_id, message, **fields):
        data = {"user": self.user, "conversation": self.conversation, "messages": [message], **fields}
        event = {"specversion": "1.0", "type": "conversations.add.v1", "source": "agent/shop", "id": event_id}
        self._send(event | {"data": data})
        self.published += 1

    def _connect(self):
        url = self._stack.enter_context(serve_folder(self.folder.with_name("served")))
        self._http = self._stack.enter_context(httpx.Client(base_url=url, timeout=120, trust_env=False))
        return url, None

    def _send(self, event):
        headers = {"content-type": "application/cloudevents+json"}
        self._http.post("/commands", content=json.dumps(event), headers=headers).raise_for_status()
