"""Search a deployment for bytes, without any code of mnemolog: files, Kafka's topics, Redis."""

import errno
import os
from collections import Counter
from contextlib import closing, suppress

import redis
from kafka import KafkaConsumer, TopicPartition

RECEIPT_PLACES = {"memory.facts": "log", "memory.commands": "commands", "memory.inbox": "inbox"}


def count(needles, raw):
    return sum(needle in raw for needle in needles)


def read_without_holes(path):
    """The vector engine's files are large and sparse."""
    parts, end = [], 0
    with path.open("rb", buffering=0) as file:
        while True:
            try:
                start = file.seek(end, os.SEEK_DATA)
                end = file.seek(start, os.SEEK_HOLE)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
                return bytes(4_096).join([b"", *parts, b""])
            parts.append(os.pread(file.fileno(), end - start, start))


def search_files(folder, needles):
    found = Counter()
    for path in filter(lambda path: path.is_file(), folder.rglob("*")):
        with suppress(FileNotFoundError):
            found[str(path.relative_to(folder))] = count(needles, read_without_holes(path))
    return +found


def search_topics(servers, prefix, needles):
    """Count the records that any consumer can still read, by topic and partition."""
    found = Counter()
    with closing(KafkaConsumer(bootstrap_servers=servers, auto_offset_reset="earliest")) as consumer:
        topics = [topic for topic in consumer.topics() if topic.startswith(prefix)]
        partitions = [TopicPartition(topic, n) for topic in topics for n in consumer.partitions_for_topic(topic)]
        consumer.assign(partitions)
        ends = consumer.end_offsets(partitions)
        while any(consumer.position(at) < end for at, end in ends.items()):
            for at, records in consumer.poll(100).items():
                raws = (repr((record.key, record.headers)).encode() + (record.value or b"") for record in records)
                found[at.topic.removeprefix(prefix), at.partition] += sum(bool(count(needles, raw)) for raw in raws)
    return +found


def search_redis(url, needles):
    with redis.Redis.from_url(url) as client:
        client.config_set("rdbcompression", "no")
        return +Counter(redis=sum(count(needles, key + (client.dump(key) or b"")) for key in client.scan_iter()))


def check_receipt(receipt, found):
    """Fail if a receipt claims more than a search after it has found."""
    assert any(receipt["left"].values()) or not found, f"the receipt says that nothing is left, but there is {found}"
    partitions = {one["place"]: one["partitions"] for one in receipt["remains"]}
    for topic, place in RECEIPT_PLACES.items():
        there = {at[1]: amount for at, amount in found.items() if at[0] == topic}
        assert receipt["left"].get(place, 0) >= sum(there.values()), (topic, there, receipt["left"])
        assert there.keys() <= set(partitions.get(place, ())), (topic, there, partitions)
    assert "redis" not in found or receipt["left"]["views"]
