"""Search a deployment's files, Kafka topics and Redis for bytes and indexed words, without using mnemolog's code."""

from collections import Counter
from contextlib import closing
from functools import cache

import redis
from kafka import KafkaConsumer, TopicPartition

from tests.support.files import read_files

RECEIPT_PLACES = {"memory.facts": "log", "memory.commands": "commands", "memory.inbox": "inbox"}
_TERM_FACTOR = 0x9E3779B97F4A7C15


def encode_term(word):
    """Return the search index's encoding of an ASCII alphanumeric word."""
    code = sum(letter * _TERM_FACTOR ** (place % 64 + 1) for place, letter in enumerate(word.lower()))
    return (code * _TERM_FACTOR % 2**64 >> 24).to_bytes(8, "little")


@cache
def list_forms(needle):
    return (needle, encode_term(needle)) if needle.isalnum() else (needle,)


def count(needles, raw):
    """Count the needles that occur literally or as indexed terms."""
    return sum(any(form in raw for form in list_forms(needle)) for needle in needles)


def search_files(folder, needles):
    return +Counter({str(path.relative_to(folder)): count(needles, raw) for path, raw in read_files(folder)})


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
    """Fail if a receipt reports data as gone, but a later search still found it."""
    assert any(receipt["left"].values()) or not found, f"the receipt says that nothing is left, but there is {found}"
    partitions = {one["place"]: one["partitions"] for one in receipt["remains"]}
    for topic, place in RECEIPT_PLACES.items():
        there = {at[1]: amount for at, amount in found.items() if at[0] == topic}
        assert receipt["left"].get(place, 0) >= sum(there.values()), (topic, there, receipt["left"])
        assert there.keys() <= set(partitions.get(place, ())), (topic, there, partitions)
    assert "redis" not in found or receipt["left"]["views"], "the receipt denies what Redis has"
