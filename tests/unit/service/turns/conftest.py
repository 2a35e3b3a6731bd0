"""Fixtures: one folder per test file, and a new user per test."""

import pytest

from mnemolog import Memory


@pytest.fixture(scope="module")
def memory():
    with Memory(":memory:", model="hashing") as opened:
        yield opened


@pytest.fixture
def ann(memory, tenant):
    return memory.for_user(tenant)


@pytest.fixture
def talk(ann):
    return ann.conversation("shop")
