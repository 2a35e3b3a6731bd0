"""A client whose responses are lost after the request is processed, as happens behind a restarting proxy."""

import asyncio
import random
from contextlib import contextmanager
from unittest.mock import patch

from mnemolog.client import AsyncMemory
from mnemolog.client.requests import HttpAnswer


@contextmanager
def losing_answers(folder):
    memory, rng = AsyncMemory(folder), random.Random(0)
    send = memory._transport.asend

    async def send_and_lose(request):
        answer = await send(request)
        return HttpAnswer(502, b"") if rng.random() < 0.2 else answer

    try:
        with (
            patch.object(memory._transport, "asend", send_and_lose),
            patch("mnemolog.client.requests._FIRST_BACKOFF_SECONDS", 0),
        ):
            yield memory
    finally:
        asyncio.run(memory.close())
