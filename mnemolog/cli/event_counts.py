"""`mnemolog events --count-by` and `--sum`: print each group's event count, or the sum of a numeric field."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping
from typing import Any

from mnemolog.cli.memories import open_existing, print_json, print_row
from mnemolog.cli.terminal.tables import read_by_a_person, table
from mnemolog.client.event_counts import EventTally
from mnemolog.settings.settings import BadConfiguration, Settings


def print_counts(settings: Settings, options: argparse.Namespace, filters: Mapping[str, Any]) -> int:
    """Count the events that meet `filters`, and print a row for each group. Raises BadConfiguration or Invalid."""
    if options.limit != sys.maxsize or options.after is not None or options.order != "oldest" or options.follow:
        message = "--count-by and --sum cover all stored matches, so they take no --limit, --after, --order or --follow"
        raise BadConfiguration(message)

    names = [name.strip() for name in options.count_by.split(",")] if options.count_by is not None else []
    tally = EventTally(names, {name: value for name, value in filters.items() if name != "order"}, options.sum)
    with open_existing(settings, options) as memory:
        while request := tally.next_request():
            tally.add(memory.send(request))
    totals = tally.finish_counts() if options.sum is None else tally.finish_sums()
    rows = [(*key, total) for key, total in totals.items()]

    columns = [*names, "count" if options.sum is None else "sum"]
    cells = [["" if value is None else str(value) for value in row] for row in rows]
    if not rows:
        sys.stderr.write("mnemolog: no event was found\n")
    elif options.json:
        for row in rows:
            print_json(dict(zip(columns, row, strict=True)))
    elif read_by_a_person():
        table(columns, cells)
    else:
        for line in cells:
            print_row(*line)
    return 0
