"""Middleware for LangChain's `create_agent` that stores each chat and adds relevant context to each question.

    from langchain.agents import create_agent
    from mnemolog.integrations.langchain import MnemologMiddleware

    agent = create_agent(model, middleware=[MnemologMiddleware("./memory", user="ann", search_tool=True)])

1. Questions and steps are stored as the model sees them, and the answer as the run returns it, regardless of middleware
   order. Sub-agent chats and LangChain's own messages are not stored.
2. The context is only added to the model request. The graph state stores ids, so checkpoints never contain recalled
   text.
3. The thread is synced with its conversation before each model call. Messages left behind by a fork are abandoned, and
   undone or erased messages are replaced with placeholders.
"""

from mnemolog.integrations.langchain.middleware import MnemologMiddleware

__all__ = ["MnemologMiddleware"]
