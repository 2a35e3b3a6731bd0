"""A chat turn's data, requests and run loop, shared by both clients."""

from mnemolog.client.turns.bound import AsyncTurn, Turn
from mnemolog.client.turns.history import MAX_SYNC_MESSAGES, HeldState, append, order_messages, sync
from mnemolog.client.turns.requests import MOST_RECENT, add_results, answer, begin, finish, look_up, regenerate
from mnemolog.client.turns.shielding import ToolTasks
from mnemolog.client.turns.state import Answer, BegunTurn, Content, ModelMessage

__all__ = [
    "MAX_SYNC_MESSAGES",
    "MOST_RECENT",
    "Answer",
    "AsyncTurn",
    "BegunTurn",
    "Content",
    "HeldState",
    "ModelMessage",
    "ToolTasks",
    "Turn",
    "add_results",
    "answer",
    "append",
    "begin",
    "finish",
    "look_up",
    "order_messages",
    "regenerate",
    "sync",
]
