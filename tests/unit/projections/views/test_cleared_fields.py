"""A change that sets a field to null or to an empty value is as visible as any other change."""

import asyncio
import json
from typing import get_args

import pytest
from pydantic import ValidationError

from mnemolog.domain.catalogue import COMMANDS
from mnemolog.projections.queries import StoreQueries
from tests.support import sample_commands
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit

FULL_VALUES = {"metadata": {"private": True}, "pinned": True, "llm_base_url": "https://models.example/v1"}
EMPTY_VALUES = (None, {}, "", False)


def store_memory(pipeline, queries):
    memory = pipeline.say(sample_commands.add_memory())
    return lambda **fields: sample_commands.update_memory(memory, **fields), lambda: queries.memory("acme", memory)


def store_space(pipeline, queries):
    space = pipeline.say(sample_commands.create_space())
    return lambda **fields: sample_commands.update_space(space, **fields), lambda: queries.space("acme", "u1", space)


def store_session(pipeline, queries):
    space = pipeline.say(sample_commands.create_space())
    session = pipeline.say(sample_commands.create_session(space))
    return (
        lambda **fields: sample_commands.update_session(space, session, **fields),
        lambda: queries.session("acme", space, session),
    )


RECORDS = {
    "memory.update-memory.v1": store_memory,
    "space.update-space.v1": store_space,
    "session.update-session.v1": store_session,
}
"""Each function stores a record, and returns functions that make a change to the record and read its row."""
EXCUSED = {"session.update-events.v1": "its parts name an event, and replace the body or emitter entirely"}


def list_clearings():
    """Yield each field of each change, with each empty value that the field accepts."""
    for command in RECORDS:
        change = get_args(COMMANDS[command].model_fields["parts"].annotation)[0]
        for field in change.model_fields:
            for value in EMPTY_VALUES:
                try:
                    change.model_validate({field: value}, strict=True)
                except ValidationError:
                    continue
                yield command, field, value


def test_every_updating_command_has_a_row():
    assert {name for name in COMMANDS if ".update-" in name} == RECORDS.keys() | EXCUSED.keys()
    assert ("memory.update-memory.v1", "metadata", None) in list(list_clearings())


@pytest.mark.parametrize(("command", "field", "empty"), list(list_clearings()), ids=str)
def test_guarantee_6_a_cleared_field_is_cleared_in_the_view(command, field, empty):
    pipeline = Pipeline()
    make_change, read_row = RECORDS[command](pipeline, StoreQueries(pipeline.store))

    def change(value):
        pipeline.say(make_change(**{field: value}))
        pipeline.project()
        stored = asyncio.run(read_row()).get(field)
        return json.loads(stored) if field == "metadata" and isinstance(stored, str) else stored

    full = FULL_VALUES.get(field, "private")
    assert change(full) == full
    assert change(empty) in (empty, None)
