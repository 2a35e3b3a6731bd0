"""Two clients send the same request at the same moment."""

import json
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from mnemolog.client import NoAnswer, Waiting
from tests.support.desk import call


def check_double_click_and_approval(clients, user):
    """Check that a double click and a double approval each run the tool once.

    The tool ignores its idempotency key, so only the sequencer can prevent a second run.
    """
    payments, is_approved = [], True

    def refund(reason: str, idempotency_key):
        if not is_approved:
            raise Waiting(idempotency_key)
        payments.append(reason)
        return "RF-1"

    chats = [client.conversation("click", user=user) for client in clients]
    _race(chats, lambda chat: chat.begin_turn("Refund order 7.", idempotency_key=user), refund)
    assert len(payments) == 1

    chats = [client.conversation("approval", user=f"another {user}") for client in clients]
    turn, is_approved = chats[0].begin_turn("Refund order 8."), False
    with pytest.raises(Waiting) as waiting:
        turn.run(_ask_model, [refund])

    is_approved = True
    _race(chats, lambda chat: chat.regenerate(turn.question.id, idempotency_key=waiting.value.args[0]), refund)
    assert len(payments) == 2


def _ask_model(turn):
    if "RF-1" in str(turn.messages):
        return "It is paid."
    wording = uuid.uuid4().hex
    return call("refund", arguments=json.dumps({"reason": wording}), prefix=wording)


def _race(chats, begin, tool):
    all_have_begun = threading.Barrier(len(chats), timeout=120)

    def attempt(chat):
        turn = begin(chat)
        all_have_begun.wait()
        try:
            return turn.run(_ask_model, [tool]).text
        except NoAnswer as error:
            return error.reason

    with ThreadPoolExecutor(len(chats)) as pool:
        assert set(pool.map(attempt, chats)) - {"overtaken"} == {"It is paid."}
