"""A LangGraph store in mnemolog: what graphs remember beyond one thread.

    from mnemolog.integrations.langgraph import MnemologStore

    graph = builder.compile(store=MnemologStore("./memory", user_from=("memories", "{user}")))

1. An item is a memory. `user_from` says which label of a namespace is the person, so that erasure and export reach it.
2. A text that is corrected elsewhere counts. Memories of other writers are values `{"text": …}`, under key or id.
3. In a batch, reads return the state before its writes. If it writes a key twice, the last write counts.
4. Values do not expire: if reads extended their lifetime, each read would have to write.
"""

from mnemolog.integrations.langgraph.layout import Namespace
from mnemolog.integrations.langgraph.store import MnemologStore

__all__ = ["MnemologStore", "Namespace"]
