"""What can happen in a story. Each public function of these modules is a row: `delete_chat` is "delete chat".

A row makes its calls, and then tells `story.expect` what they mean. One with a second parameter is aimed at each thing
of a story in turn.
"""

import inspect

from tests.support.laws.rows import (
    events,
    follow_ups,
    late_writes,
    memories,
    people,
    removals,
    round_trips,
    things,
    world,
)


def _list_rows(*modules):
    return {
        name.replace("_", " "): function
        for module in modules
        for name, function in inspect.getmembers(module, inspect.isfunction)
        if function.__module__ == module.__name__ and not name.startswith("_")
    }


THINGS = _list_rows(things)
OPERATIONS = _list_rows(events, follow_ups, late_writes, memories, removals, people, round_trips)
WORLD = _list_rows(world)
ROWS = THINGS | OPERATIONS | WORLD
MAKERS = {*THINGS, *_list_rows(follow_ups), "reword", "edit"}
"""The rows that make a thing, at which later steps can aim."""
CASCADING = {"delete question", "delete answer", "erase word", "regenerate", "edit", "edit and take back"}
"""The rows that name one message, and may reach others of its chat. Pairs also aim them at a thing's neighbour."""


def is_aimed(name: str) -> bool:
    return ROWS[name].__code__.co_argcount == 2
