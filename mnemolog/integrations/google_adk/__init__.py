"""A memory service for Google's Agent Development Kit, stored in mnemolog.

    from google.adk.runners import Runner
    from mnemolog.integrations.google_adk import MnemologMemoryService

    runner = Runner(..., memory_service=MnemologMemoryService("./memory", as_conversations=True))

1. Each app is an agent and only searches its own memories. With `agent=`, several apps share theirs.
2. With `as_conversations`, a session becomes a conversation. Otherwise, each event with a text becomes a memory.
3. A session may be added repeatedly. An event is stored once, even if it has been erased since.
4. Deleting erases data. `Memory.forget` erases a user's data of all apps.
"""

from mnemolog.integrations.google_adk.service import MnemologMemoryService

__all__ = ["MnemologMemoryService"]
