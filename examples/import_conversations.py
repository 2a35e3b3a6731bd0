"""Import a chat export and search it: a minimal version of `mnemolog import`.

    python examples/import_conversations.py examples/conversations.json --user ann --memory ./memory

It reads the same formats as `mnemolog import` (ChatGPT, Claude, Mem0, JSON messages) into a folder or server. Running
it again, even with a newer export, adds only what is new.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from mnemolog import Memory
from mnemolog.client import MnemologError
from mnemolog.client.importer import import_items, read_exports


def main(arguments: list[str]) -> int:
    """Import a file, and search its messages."""
    parser = argparse.ArgumentParser(description="Import an export of conversations.")
    parser.add_argument("file", type=Path)
    parser.add_argument("--user", required=True, help="who the user in these conversations is")
    parser.add_argument("--memory", default="./memory", help="a folder, or the URL of a server")
    parser.add_argument("--token", help="an API token, for a server")
    parser.add_argument("--ask", default="Where will I live?", help="what to look for afterwards")
    options = parser.parse_args(arguments)
    try:
        with Memory(options.memory, token=options.token) as memory:
            report = import_items(memory, read_exports([options.file]), user=options.user)
            print(f"{report.conversations} conversations, {report.messages} messages, {report.new_messages} new")
            for problem in report.problems:
                print(problem, file=sys.stderr)
            for hit in memory.search_messages(options.ask, user=options.user, limit=1):
                print(f"{options.ask} {hit.text}")
    except MnemologError as error:
        sys.exit(str(error))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
