"""Fixtures: one store per test module, and a separate user per test."""

import uuid

import pytest

from mnemolog import Memory


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("events")


@pytest.fixture(scope="module")
def memory(folder):
    with Memory(folder, model="hashing") as opened:
        yield opened


@pytest.fixture
def user():
    return uuid.uuid4().hex


@pytest.fixture
def order(memory, user):
    return memory.session("order-7", user=user, agent="shop")
