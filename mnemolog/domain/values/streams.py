"""Streams and their names: `{tenant}/{kind}/{id}`. As the tenant is part of it, an id of another tenant is not found.

A tenant may be `provider/subscriber`. Kinds and ids contain no slash, so a name is read from its end.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Literal, get_args

StreamKind = Literal["space", "session", "memory", "group", "owner", "person"]
Single = Literal["policy", "access", "budget"]
SINGLETONS = frozenset(get_args(Single))
"""The kinds of which a tenant has one stream. They name no person, and are never erased."""


def stream(tenant: str, kind: StreamKind, identifier: str) -> str:
    """Return the name of a stream that has an id."""
    return f"{tenant}/{kind}/{identifier}"


def name_singleton(tenant: str, kind: Single) -> str:
    """Return the name of a stream of which each tenant has only one."""
    return f"{tenant}/{kind}"


@lru_cache(1_024)  # called several times for each fact
def kind_of(name: str) -> str:
    """Return a stream's kind."""
    head, _, last = name.rpartition("/")
    return last if last in SINGLETONS else head.rpartition("/")[2]


def tenant_of(name: str) -> str:
    """Return the tenant that a stream belongs to."""
    head, _, last = name.rpartition("/")
    return head if last in SINGLETONS else head.rpartition("/")[0]


def own_id(name: str) -> str:
    """Return the subject of a stream's own facts: its id, or its kind if the tenant has only one such stream."""
    return name.rpartition("/")[2]


def fact_key(name: str, version: int) -> str:
    """Return the key of a fact. It is unique, so compaction never removes a fact because of another one."""
    return f"{name}@{version}"
