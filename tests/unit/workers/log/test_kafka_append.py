"""An append to Kafka succeeds only if the broker returns an offset."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import CommandRecord
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog

pytestmark = pytest.mark.unit


def test_an_append_acknowledged_without_an_offset_raises_unavailable() -> None:
    """The client may report success at offset -1. A caller would wait forever for an outcome at that offset."""

    async def story() -> None:
        log = KafkaLog(Cluster("nowhere:1"))

        async def send(*_: object, **__: object) -> asyncio.Future[Any]:
            answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
            answer.set_result(SimpleNamespace(offset=-1))
            return answer

        async def stop() -> None:
            """Do nothing."""

        log._appending = SimpleNamespace(send=send, stop=stop)
        with pytest.raises(Unavailable, match="send them again"):
            await log.append(0, [CommandRecord("1", {}, b"{}")])

    asyncio.run(story())
