"""A memory service for Google's Agent Development Kit, stored in mnemolog.

    from google.adk.runners import Runner
    from mnemolog.integrations.google_adk import MnemologMemoryService

    runner = Runner(..., memory_service=MnemologMemoryService("./memory", as_conversations=True))

1. Each app is a separate agent with its own memories. Pass `agent=` to share memories between apps.
2. With `as_conversations`, each session becomes a conversation. Otherwise, each text event becomes a memory.
3. A session may be added repeatedly. An event is stored once, even if it has been erased since.
4. Deleting a memory erases it. `Memory.forget` erases a user's data across all apps.
"""

from mnemolog.integrations.google_adk.service import MnemologMemoryService

__all__ = ["MnemologMemoryService"]
