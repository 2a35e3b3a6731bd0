"""Keep a copy of one tenant's memories in SQLite, over HTTP, from either runtime.

    export MNEMOLOG_TOKEN=…        # mnemolog tokens create --tenant acme --role auditor
    python examples/follow_changes.py http://127.0.0.1:8080 memories.db

Each run goes on where the last one ended: the cursor is saved in the same transaction as the changes.
"""

import os
import sqlite3
import sys
from contextlib import closing
from typing import Any

import httpx2


def apply_entry(database: sqlite3.Connection, entry: dict[str, Any]) -> None:
    """Apply one entry of the feed."""
    memory = entry["subject"]
    fields = {change["field"]: change.get("after") for change in entry["changes"]}
    match entry["what"]:
        case "memory-added":
            database.execute(
                "INSERT INTO memories VALUES (?, ?, ?, 1)", (memory, entry["invokerID"], fields["content"])
            )
        case "memory-updated" if "content" in fields:
            database.execute("UPDATE memories SET text = ? WHERE id = ?", (fields["content"], memory))
        case "memory-retired" | "memory-restored" as what:
            database.execute("UPDATE memories SET current = ? WHERE id = ?", (what == "memory-restored", memory))
        case "erased":
            database.execute("DELETE FROM memories WHERE id = ?", (memory,))


def catch_up(http: httpx2.Client, database: sqlite3.Connection) -> None:
    """Read the feed to its end."""
    database.executescript("""
        PRAGMA secure_delete = ON;
        CREATE TABLE IF NOT EXISTS memories (id PRIMARY KEY, person, text, current);
        CREATE TABLE IF NOT EXISTS feed AS SELECT 'start' AS cursor;
    """)
    while True:
        (cursor,) = database.execute("SELECT cursor FROM feed").fetchone()
        page = http.get("/audit/changes", params={"after": cursor}).raise_for_status().json()
        with database:
            for entry in page["entries"]:
                apply_entry(database, entry)
            database.execute("UPDATE feed SET cursor = ?", (page["latest"],))
        if not page["entries"]:
            return


if __name__ == "__main__":
    url, file = sys.argv[1:]
    headers = {"Authorization": f"Bearer {os.environ['MNEMOLOG_TOKEN']}"}
    with httpx2.Client(base_url=url, headers=headers, timeout=60) as client, closing(sqlite3.connect(file)) as copy:
        catch_up(client, copy)
