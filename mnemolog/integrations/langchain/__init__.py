"""A middleware for LangChain's `create_agent`: it stores each chat, and gives the model what fits the question.

    from langchain.agents import create_agent
    from mnemolog.integrations.langchain import MnemologMiddleware

    agent = create_agent(model, middleware=[MnemologMiddleware("./memory", user="ann")])

1. The question is stored as the model gets it, and the answer as the run returns it, wherever the middleware stands in
   the list. Calls of tools, a sub-agent's chat and LangChain's own messages are not stored.
2. The context goes into the model's request only. The graph's state keeps ids, so no checkpoint has recalled text.
"""

from mnemolog.integrations.langchain.middleware import MnemologMiddleware

__all__ = ["MnemologMiddleware"]
