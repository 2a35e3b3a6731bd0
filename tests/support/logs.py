"""Read a whole partition, however the log divides it into pages."""

from mnemolog.domain.values.records import FactRecord


async def read_facts(log, partition: int = 0, start: int = 0) -> list[FactRecord]:
    records: list[FactRecord] = []
    while page := await log.facts(partition, records[-1].offset + 1 if records else start, 5_000):
        records += page
    return records
