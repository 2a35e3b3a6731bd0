"""The message formats of model APIs. Clients and the service read them by the same rules."""
