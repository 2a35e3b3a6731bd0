"""A middleware for LangChain's `create_agent`: it stores each chat, and gives the model what fits the question.

    from langchain.agents import create_agent
    from mnemolog.integrations.langchain import MnemologMiddleware

    agent = create_agent(model, middleware=[MnemologMiddleware("./memory", user="ann", search_tool=True)])

1. Questions and steps are stored as the model gets them, and the answer as the run returns it, wherever the middleware
   stands in the list. A sub-agent's chat and LangChain's own messages are not stored.
2. The context goes into the model's request only. The graph's state keeps ids, so no checkpoint has recalled text.
3. The thread is compared with its conversation before each model call. What a fork has left behind is abandoned, and
   the model gets a placeholder for each message that was undone or erased.
"""

from mnemolog.integrations.langchain.middleware import MnemologMiddleware

__all__ = ["MnemologMiddleware"]
