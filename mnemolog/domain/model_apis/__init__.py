"""The forms in which model APIs give and take messages. Clients and the service read them by the same rules."""
