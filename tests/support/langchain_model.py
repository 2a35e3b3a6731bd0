"""A scripted model for LangChain's agents, and a tool for it to call."""

from typing import Any

from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessage
from langchain_core.outputs import ChatGeneration, ChatResult


class ScriptedModel(BaseChatModel):
    """A reply is a text, a message, or a function that returns one."""

    replies: list[Any]
    requests: list[Any] = []

    @property
    def _llm_type(self):
        return "scripted"

    def bind_tools(self, *_tools, **_options):
        return self

    def _generate(self, messages, *_others, **_options):
        self.requests.append(messages)
        reply = self.replies.pop(0)
        reply = reply() if callable(reply) else reply
        return ChatResult(generations=[ChatGeneration(message=AIMessage(reply) if isinstance(reply, str) else reply)])


def track() -> str:
    """Track the parcel."""
    return "in transit"


def call_track():
    return AIMessage("", tool_calls=[{"name": "track", "args": {}, "id": "call"}])
