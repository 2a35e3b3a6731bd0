"""Fixtures: one store per test module, and a separate user per test."""

import uuid

import pytest

from mnemolog import Memory


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture
def ann(memory):
    return memory.for_user(uuid.uuid4().hex)
