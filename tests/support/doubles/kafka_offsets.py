"""Let fake consumers answer the lookups of offsets, which otherwise ask real brokers."""

from aiokafka.protocol.offset import OffsetResetStrategy

from mnemolog.workers.log.kafka import offsets as kafka_offsets


def trust_fake_consumers(monkeypatch):
    """Send all lookups to a consumer's `end_offsets` or `offsets_for_times`. Return a list of their `confirm` flags."""
    confirmed = []

    async def look_up(consumer, partitions, timestamp, *, confirm):
        confirmed.append(confirm)
        if timestamp == OffsetResetStrategy.LATEST:
            return await consumer.end_offsets(partitions)
        records = await consumer.offsets_for_times(dict.fromkeys(partitions, timestamp))
        return {tp: record.offset if record else -1 for tp, record in records.items()}

    monkeypatch.setattr(kafka_offsets, "_look_up", look_up)
    return confirmed
