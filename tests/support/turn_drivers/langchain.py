"""Turns through LangChain's `create_agent`, with a checkpointer."""

import uuid

import pytest

pytest.importorskip("langchain", reason="pip install '.[langchain]'")

from langchain.agents import create_agent
from langchain.agents.middleware import wrap_model_call
from langchain_core.messages import AIMessage
from langchain_core.tools import tool
from langgraph.checkpoint.memory import InMemorySaver

from mnemolog.integrations.langchain import MnemologMiddleware
from tests.support.langchain_model import ScriptedModel
from tests.support.turn_drivers.base import CALL, RESULT, Driver


@tool
def track() -> str:
    """Track the parcel."""
    return RESULT


class LangChainDriver(Driver):
    title = "LangChain"
    limits = {
        "edit_of_the_first_question": (
            "Reuse the old message's `id`. Otherwise the edit looks like a cleared history, and the middleware only "
            "logs a warning."
        )
    }
    notes = {
        "retry": "Invoke the thread with `None` as the input.",
        "regeneration": "Invoke an earlier checkpoint. Returning to the old branch restores it.",
        "edit": "Invoke an earlier checkpoint. Returning to the old branch restores it.",
        "hidden_after_undo": "Existing summaries are not checked.",
        "hidden_after_erasure": (
            "The history must preserve message ids, as checkpointers do. Existing summaries are not checked."
        ),
    }

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._blocked_text = None
        self._thread = {"configurable": {"thread_id": self.conversation}}

        @wrap_model_call
        def guard(request, handler):
            if self._blocked_text and request.messages[-1].text.endswith(self._blocked_text):
                raise PermissionError
            model.replies = [self._reply]
            return handler(request)

        self._model = model = ScriptedModel(replies=[])
        middleware = MnemologMiddleware(self.memory, user=self.user, timezone=lambda _runtime: self.timezone)
        self._graph = create_agent(model, [track], middleware=[middleware, guard], checkpointer=InMemorySaver())

    def ask(self, *texts):
        self._graph.invoke({"messages": [("user", text) for text in texts]}, self._thread)

    def ask_blocked(self, text):
        self._blocked_text = text
        with pytest.raises(PermissionError):
            self.ask(text)

    def retry(self):
        self._graph.invoke(None, self._thread)

    def regenerate(self):
        self._graph.invoke(None, self._find_checkpoint("model").config)

    def edit(self, text):
        start = self._find_checkpoint("__start__")
        self._graph.invoke({"messages": [("user", text)]}, start.parent_config or start.config)

    def _find_checkpoint(self, next_node):
        return next(state for state in self._graph.get_state_history(self._thread) if state.next == (next_node,))

    def _reply(self):
        reply = self.script.answer(self._model.requests[-1])
        call = {"name": "track", "args": {}, "id": uuid.uuid4().hex}
        return AIMessage("", tool_calls=[call]) if reply is CALL else reply
