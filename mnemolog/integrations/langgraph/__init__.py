"""A LangGraph store backed by mnemolog, for data that outlives a thread.

    from mnemolog.integrations.langgraph import MnemologStore

    graph = builder.compile(store=MnemologStore("./memory", user_from=("memories", "{user}")))

1. Each item is a memory. `user_from` identifies the user within a namespace, so that erasures and exports include the
   item.
2. Corrections made elsewhere are reflected in the value. Other writers' memories appear as `{"text": …}`, under their
   key or id.
3. Reads in a batch see the state before its writes. If a key is written twice, the last write wins.
4. Values do not expire, because extending their lifetime would turn every read into a write.
"""

from mnemolog.integrations.langgraph.layout import Namespace
from mnemolog.integrations.langgraph.store import MnemologStore

__all__ = ["MnemologStore", "Namespace"]
