"""The actions, or *rows*, of a story. Each public function in these modules is one: `delete_chat` is "delete chat".

An action makes its calls, and then declares their expected effects on `story.expect`. If it has a second parameter, it
is applied to each of the story's items in turn.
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
"""The actions that create an item, which later steps can target."""
CASCADING = {"delete question", "delete answer", "erase word", "regenerate", "edit", "edit and take back"}
"""Actions that target one message but may affect others in its chat. They are also tried on a neighbouring item."""


def is_aimed(name: str) -> bool:
    return ROWS[name].__code__.co_argcount == 2
