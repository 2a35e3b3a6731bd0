"""Sessions for the OpenAI Agents SDK, backed by mnemolog.

    from agents import Agent, Runner
    from mnemolog.integrations.openai_agents import MnemologSession, search_tool

    agent = Agent(name="Support", tools=[search_tool])
    session = MnemologSession("ticket-4711", user="ann")
    result = await Runner.run(agent, "Where is my order?", session=session, run_config=session.recall())

1. An item is returned exactly as it was given, including unknown fields.
2. Each call stores its items only once, even if a response is lost. If any item is rejected, all are rolled back.
3. A session is a normal conversation: `Memory.conversation` shows its texts, and `Memory.forget` erases it.
4. Withdrawn items are omitted, as are items whose call, result or answer is gone. Each omitted call is replaced with a
   note. An answer is withdrawn if it repeats something that was undone or erased during its run. If the question itself
   is erased, the rest of a run that uses `recall` is not stored, even if it resumes elsewhere.
5. `recall` adds the context before the latest question in each model call. The context is never stored as an item.
6. Other chats can recall a question once the guardrails have accepted it, in the form produced by the input filter.
"""

from mnemolog.integrations.openai_agents.items import Item
from mnemolog.integrations.openai_agents.search import search_tool
from mnemolog.integrations.openai_agents.session import MnemologSession

__all__ = ["Item", "MnemologSession", "search_tool"]
