"""The message formats of model APIs, parsed the same way by clients and the service."""
