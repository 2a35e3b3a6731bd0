"""Turns through ADK's Runner, whose session is added to the memory after each turn."""

import asyncio
from typing import Any

import pytest

pytest.importorskip("google.adk.memory", reason="pip install '.[google-adk]'")

from google.adk.agents import LlmAgent
from google.adk.events import Event
from google.adk.models import BaseLlm, LlmResponse
from google.adk.runners import Runner
from google.adk.sessions import InMemorySessionService
from google.adk.tools import preload_memory
from google.genai import types

from mnemolog.integrations.google_adk import MnemologMemoryService
from tests.support.turn_drivers.base import CALL, RESULT, Driver


class _Model(BaseLlm):
    script: Any

    async def generate_content_async(self, llm_request, **_options):
        reply = self.script.answer([llm_request.config.system_instruction, *_list_texts(llm_request)])
        part = types.Part.from_function_call(name="track", args={}) if reply is CALL else types.Part(text=reply)
        yield LlmResponse(content=types.Content(role="model", parts=[part]))


def track() -> str:
    """Track the parcel."""
    return RESULT


class AdkDriver(Driver):
    title = "Google ADK"
    limits = {
        "recalled_text_erased_during_a_run": (
            "The service only sees completed runs, so repeat the undo or erasure afterwards."
        ),
        "question_undone_during_a_run": (
            "The service only sees completed runs, so repeat the undo or erasure afterwards."
        ),
        "question_edited_during_a_run": (
            "The service only sees completed runs, so repeat the undo or erasure afterwards."
        ),
        "hidden_after_undo": "A memory service cannot change ADK's session, and warns instead. A new answer "
        "that repeats such a message is withdrawn.",
        "hidden_after_erasure": "A memory service cannot change ADK's session, and warns instead. A new answer "
        "that repeats such a message is withdrawn.",
    }
    notes = {
        "undo_during_a_run": (
            "Use the same service object to search and to add the session. If recalled text was erased in between, "
            "repeat the erasure."
        ),
        "blocked_question": "Set `error_code` on the guardrail's response to distinguish it from an answer.",
        "retry": "Rewind the session, add it to the memory, and send the question again.",
        "regeneration": "Rewind the session, add it to the memory, and send the question again.",
        "edit": "Rewind the session, add it to the memory, and send the question again.",
        "edit_of_the_first_question": "Rewind the session, add it to the memory, and send the question again.",
    }

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._refusal = None
        self._sessions = InMemorySessionService()
        self._address = {"user_id": self.user, "session_id": self.conversation}
        self._service = MnemologMemoryService(
            self.memory, agent=self.agent, as_conversations=True, timezone=lambda _user: self.timezone
        )
        agent = LlmAgent(
            name="shop",
            model=_Model(model="scripted", script=self.script),
            tools=[preload_memory, track],
            before_model_callback=lambda **_: self._refusal,
        )
        self._runner = Runner(app_name="app", agent=agent, session_service=self._sessions, memory_service=self._service)
        asyncio.run(self._sessions.create_session(app_name="app", **self._address))

    def ask(self, *texts):
        self._texts = texts
        asyncio.run(self._run(texts))

    def ask_blocked(self, text):
        self._refusal = LlmResponse(content=_say("model", "I cannot help."), error_code="BLOCKED")
        self.ask(text)
        self._refusal = None

    def retry(self):
        self.edit(*self._texts)

    regenerate = retry

    def edit(self, text):
        invocation_id = asyncio.run(self._read_session()).events[-1].invocation_id
        asyncio.run(self._runner.rewind_async(**self._address, rewind_before_invocation_id=invocation_id))
        asyncio.run(self._service.add_session_to_memory(asyncio.run(self._read_session())))
        self.ask(text)

    async def _run(self, texts):
        for text in texts[:-1]:
            event = Event(author="user", invocation_id=text, content=_say("user", text))
            await self._sessions.append_event(await self._read_session(), event)
        try:
            async for _ in self._runner.run_async(**self._address, new_message=_say("user", texts[-1])):
                pass
        finally:
            await self._service.add_session_to_memory(await self._read_session())

    async def _read_session(self):
        return await self._sessions.get_session(app_name="app", **self._address)


def _say(role, text):
    return types.Content(role=role, parts=[types.Part(text=text)])


def _list_texts(request):
    return [content.model_dump_json(exclude_none=True) for content in request.contents]
