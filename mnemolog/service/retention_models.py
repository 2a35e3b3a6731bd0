"""Requests and results of the use cases of retention."""

from __future__ import annotations

from typing import Annotated, Self

from pydantic import Field, model_validator

from mnemolog.domain.aggregates.policy import Days
from mnemolog.domain.values.schema import Instant
from mnemolog.service.models import RequestModel, ResultModel, Timestamp

DaysKept = Annotated[Days | None, Field(description="days; null keeps for ever; without it, as it is set")]


class PolicyDays(RequestModel):
    """Parts of a retention policy."""

    memory_days: DaysKept = None
    message_days: DaysKept = None
    usage_log_days: DaysKept = None


class PolicyChange(PolicyDays):
    """What to change in the retention policy."""

    @model_validator(mode="after")
    def _require_change(self) -> Self:
        if not self.model_fields_set:
            message = "give memory_days, message_days or usage_log_days to change"
            raise ValueError(message)
        return self


class RetentionPolicy(ResultModel):
    """For how many days a tenant's data is kept; null means for ever. The times are null until it is first set."""

    memory_days: int | None
    message_days: int | None
    usage_log_days: int | None
    created: Timestamp | None
    updated: Timestamp | None


class PolicyPreview(ResultModel):
    """What a sweep would delete. `held` counts the memories and messages that are as old, but under a legal hold."""

    as_of: Timestamp
    memories: int
    messages: int
    usage_logs: int
    held: int


class SweepRequest(RequestModel):
    """Which sweep: by default as of now, and for all tenants. With `dry_run` it only counts."""

    as_of: Instant | None = None
    tenant: str | None = None
    dry_run: bool = False


class SweepCount(ResultModel):
    """A number of a tenant's "memories", "messages" or "usage records"."""

    tenant: str
    category: str
    count: int


class Sweep(ResultModel):
    """The `records` that a sweep deletes, and those that are `refused`: held, already gone, or not due."""

    as_of: Timestamp
    dry_run: bool
    records: list[SweepCount]
    refused: list[SweepCount]


class Unerased(ResultModel):
    """A tenant's hidden things of one kind; without a tenant, a kind of place that may contain erased data."""

    tenant: str | None
    kind: str
    count: int
    since: Timestamp | None
    seconds: int | None


class RetentionStatus(ResultModel):
    """What is hidden but not erased, then the places that may still contain erased data."""

    items: list[Unerased]
