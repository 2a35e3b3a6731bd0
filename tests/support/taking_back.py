"""Ways to withdraw a message while a model is generating."""

from __future__ import annotations

from mnemolog.client import Memory, Message


def take_back(memory: Memory, message: Message, way: str) -> None:
    """Remove a message by an "undo" of its conversation or by "erasure". With "neither", do nothing."""
    if way == "undo":
        memory.undo(conversation=message.conversation, user=message.user).apply()
    elif way == "erasure":
        memory.conversation(message.conversation, user=message.user, agent=message.agent).delete_message(message.id)
