"""Outcomes on Kafka, where a real one cannot be made to fail: between one answer and the next."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Any, ClassVar

import pytest
from kafka import TopicPartition
from kafka.errors import KafkaTimeoutError, LogTruncationError, OffsetOutOfRangeError

from mnemolog.producers import Away, Placed, Receipt, kafka_outcomes

pytestmark = pytest.mark.unit


class Leaving:
    """A consumer that hears that retention has passed it, and then nothing more."""

    DEFAULT_CONFIG: ClassVar[dict[str, Any]] = {}

    def __init__(self, **_: Any) -> None:
        pass

    def partitions_for_topic(self, _: str) -> set[int]:
        """Name one partition."""
        return {0}

    def end_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return where they end."""
        return dict.fromkeys(partitions, 7)

    def assign(self, _: object) -> None:
        """Take them."""

    def seek(self, *_: object) -> None:
        """Stand there."""

    def poll(self, **_: object) -> None:
        """Find that this place is gone."""
        raise OffsetOutOfRangeError

    def beginning_offsets(self, _: object) -> None:
        """Get no answer."""
        raise KafkaTimeoutError


class Taken:
    """The answer to a command that is in the log."""

    def placed(self) -> Placed:
        """Say where."""
        return Placed("id", "t", 0, 3, 7)

    def settled(self, seconds: float) -> bool:
        """Say yes."""
        del seconds
        return True


def test_losing_kafka_while_reading_outcomes_raises_away(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whichever question it leaves without an answer, the error is the publisher's, and says what to do."""
    monkeypatch.setattr(kafka_outcomes, "KafkaConsumer", Leaving)
    outcomes = kafka_outcomes.KafkaOutcomes("here:9092", "", {})
    assert outcomes.partitions_of("memory.commands") == 1
    with pytest.raises(Away, match=r"outcomes cannot be read from Kafka at here:9092: .*Call `outcomes` again"):
        outcomes.listen([Receipt("id", Taken())], time.monotonic() + 5)


class Shortened(Leaving):
    """A consumer of a topic that has lost its newest records, or does not answer at first."""

    silent = False
    stands: ClassVar[list[int]] = []

    def end_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Say where they end; the first time not, if it is silent."""
        if self.silent:
            self.silent = False
            raise KafkaTimeoutError
        return super().end_offsets(partitions)

    def offsets_for_times(self, times: dict[TopicPartition, int]) -> dict[TopicPartition, None]:
        """Find nothing that is so new."""
        return dict.fromkeys(times)

    def seek(self, _: TopicPartition, offset: int) -> None:
        """Note where it stands."""
        self.stands.append(offset)

    def beginning_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:  # type: ignore[override]
        """Return where they begin."""
        return dict.fromkeys(partitions, 2)

    def poll(self, **_: object) -> dict[TopicPartition, list[object]]:  # type: ignore[override]
        """Fail until it has been sent to another place: the client forgets the error, not the place."""
        if self.stands[-1] == 7:
            raise LogTruncationError({TopicPartition("memory.outcomes", 0): None})
        return {}


def test_a_topic_that_has_lost_its_end_is_read_from_its_beginning(monkeypatch: pytest.MonkeyPatch) -> None:
    """To ask again would never help else: the place where it stood is gone for good."""
    monkeypatch.setattr(kafka_outcomes, "KafkaConsumer", Shortened)
    monkeypatch.setattr(Shortened, "stands", [])
    outcomes = kafka_outcomes.KafkaOutcomes("here:9092", "", {})
    outcomes.partitions_of("memory.commands")
    outcomes.listen([Receipt("id", Taken())], time.monotonic() + 0.3)
    assert Shortened.stands == [7, 2]


def test_a_leaderless_outcome_partition_does_not_block_publishing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever asks for an outcome later stands where the topic was when the publisher was opened."""
    monkeypatch.setattr(kafka_outcomes, "KafkaConsumer", Shortened)
    monkeypatch.setattr(Shortened, "stands", [])
    monkeypatch.setattr(Shortened, "silent", True)
    outcomes = kafka_outcomes.KafkaOutcomes("here:9092", "", {})
    assert outcomes.partitions_of("memory.commands") == 1
    assert Shortened.stands == []
    outcomes.listen([Receipt("id", Taken())], time.monotonic() + 0.3)
    assert Shortened.stands == [7, 2]
