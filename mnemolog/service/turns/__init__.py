"""One turn of a chat, from the question to the stored answer."""
