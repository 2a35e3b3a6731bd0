"""Turns through a session of the OpenAI Agents SDK, with a new session object for each run."""

import asyncio
import uuid

import pytest

pytest.importorskip("agents", reason="pip install '.[openai-agents]'")

from agents import (
    Agent,
    GuardrailFunctionOutput,
    InputGuardrail,
    InputGuardrailTripwireTriggered,
    ModelResponse,
    RunConfig,
    Runner,
    Usage,
    function_tool,
)
from agents.models.interface import Model
from agents.testing import assistant_message, function_call

from mnemolog.integrations.openai_agents import MnemologSession
from tests.support.turn_drivers.base import CALL, RESULT, Driver


class ScriptedModel(Model):
    def __init__(self, script):
        self._script = script

    async def get_response(self, system_instructions, input, *_others, **_options):  # noqa: A002 -- the SDK's name
        reply, name = self._script.answer([system_instructions, input]), uuid.uuid4().hex
        item = function_call("track", {}, call_id=name) if reply is CALL else assistant_message(reply, item_id=name)
        return ModelResponse(output=[item], usage=Usage(), response_id=None)

    def stream_response(self, *_others, **_options):
        raise NotImplementedError


class OpenAIDriver(Driver):
    title = "OpenAI Agents"
    notes = {
        "retry": "Run with `[]` as the input, because the session has the question already.",
        "regeneration": "Erase the old items with `pop_item`.",
        "edit": "Erase the old items with `pop_item`.",
        "edit_of_the_first_question": "Erase the old items with `pop_item`.",
    }

    def ask(self, *texts, guardrails=()):
        session = self._open_session()
        tool = function_tool(lambda: RESULT, name_override="track")
        # By default, the SDK runs guardrails in parallel with the model, which makes every question pending.
        guardrails = guardrails or [InputGuardrail(lambda *_: GuardrailFunctionOutput(None, tripwire_triggered=False))]
        agent = Agent(name="Shop", model=ScriptedModel(self.script), tools=[tool], input_guardrails=guardrails)
        config = session.recall(RunConfig(tracing_disabled=True), timezone=lambda context: context["zone"])
        items = [{"role": "user", "content": text} for text in texts]
        asyncio.run(Runner.run(agent, items, session=session, run_config=config, context={"zone": self.timezone}))

    def ask_blocked(self, text):
        def stop(*_arguments):
            return GuardrailFunctionOutput(None, tripwire_triggered=True)

        with pytest.raises(InputGuardrailTripwireTriggered):
            self.ask(text, guardrails=[InputGuardrail(stop, run_in_parallel=False)])

    def retry(self):
        self.ask()

    def regenerate(self):
        asyncio.run(self._open_session().pop_item())
        self.ask()

    def edit(self, text):
        while asyncio.run(self._open_session().pop_item()).get("role") != "user":
            pass
        self.ask(text)

    def _open_session(self):
        return MnemologSession(self.conversation, user=self.user, memory=self.memory)
