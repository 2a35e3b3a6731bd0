"""Run routers in the test's own event loop."""

from contextlib import asynccontextmanager

from mnemolog.domain.codec import encode_command
from mnemolog.workers.inbox.arrivals import Arrivals
from mnemolog.workers.inbox.router import open_router
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.system.sequencers import RULES


@asynccontextmanager
async def start_router(cluster, partition=0, rules=RULES, encode=encode_command):
    log = KafkaLog(cluster)
    try:
        async with open_router(cluster, partition, rules, encode, Arrivals(log, cluster.partitions)) as router:
            yield router
    finally:
        await log.close()


async def forward(cluster, rules=RULES, encode=encode_command):
    for partition in range(cluster.partitions):
        async with start_router(cluster, partition, rules, encode) as router:
            while await router.step():
                pass
