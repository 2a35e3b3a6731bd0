"""The drivers of the contract for turns, `tests/contract/test_turn_contract.py`.

To add an entry point, write a subclass of `base.Driver` in a module of this package, list the module here, and run
`make docs`.
"""

MODULES = ("client", "openai_agents", "langchain", "google_adk", "hooks", "chat_route", "publishing")
"""The drivers, in the column order of the documentation's table."""
VARIANTS = ("inbox_producer",)
"""Alternative drivers for an existing entry point, with the same limitations."""
