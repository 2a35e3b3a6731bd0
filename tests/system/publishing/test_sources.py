"""Over HTTP, an event is identified by its source and id, and a retry that spans the upgrade is not stored again."""

import json
import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import httpx
import pytest

from mnemolog import Memory
from mnemolog.domain.events.sources import OWN_SOURCE
from mnemolog.runtime.cli import main
from tests.support import served_folder
from tests.support.served_folder import serve_folder
from tests.support.system.reading import unpack_release

pytestmark = pytest.mark.system
HEADERS = {"content-type": "application/cloudevents-batch+json", "prefer": "wait=30"}
PUBLISH_WITH_0_9_0 = f"""
import pathlib, sys, httpx, mnemolog
from served_folder import serve_folder

assert mnemolog.__version__ == "0.9.0"
with serve_folder(pathlib.Path(sys.argv[1])) as url:
    print(httpx.post(url + "/commands", content=sys.argv[2], headers={HEADERS}, timeout=60, trust_env=False).text)
"""


def make_event(identifier, kind, source="agent/shop", **data):
    return {"specversion": "1.0", "id": identifier, "type": kind, "source": source, "data": {"user": "ann", **data}}


def make_turn(identifier, role, source="agent/shop", **data):
    return make_event(
        identifier, "conversations.add.v1", source, conversation="chat", messages=[{"role": role, "text": "Hi"}], **data
    )


def post(url, *events):
    response = httpx.post(f"{url}/commands", content=json.dumps(events), headers=HEADERS, timeout=60, trust_env=False)
    outcomes = [item["outcome"] for item in response.raise_for_status().json()["items"]]
    return [outcome.get("reason") or ("repeated" if outcome["repeated"] else "stored") for outcome in outcomes]


EVENTS = [
    make_event("1", "memories.add.v1", text="Likes tea."),
    make_event("2", "memories.add.v1", text="Lives in Oslo.", key="home"),
    make_event("3", "events.add.v1", session="order", type="approved"),
]


def test_republishing_events_from_a_file_is_idempotent_even_if_sources_share_ids(tmp_path, capsys):
    events = [make_event("1", "memories.add.v1", source, text=f"From {source}.") for source in ("shop", "support")]
    file = tmp_path / "outbox.jsonl"
    file.write_text("".join(json.dumps(event) + "\n" for event in events))
    with serve_folder(tmp_path / "data") as url:
        assert (
            post(url, make_event("1", "memories.add.v1", OWN_SOURCE, text="From a publisher."), *events)
            == ["stored"] * 3
        )
        assert main(["publish", str(file), "--to", url]) == 0
    assert "0 accepted, 2 repeated" in capsys.readouterr().out


def test_event_ids_are_scoped_by_source_but_a_reply_may_answer_another_source(tmp_path):
    events = [*EVENTS, make_event("4", "events.add-many.v1", session="order", events=[{"type": "paid"}] * 2)]
    others = [event | {"source": "agent/support"} for event in events]
    with serve_folder(tmp_path) as url:
        assert post(url, make_turn("1", "user", "agent/chat")) == ["stored"]
        assert post(url, *events, *others) == ["stored"] * 8
        assert post(url, *events, *others) == ["repeated"] * 8
        assert post(url, make_event("1", "memories.add.v1", text="Likes coffee.")) == ["key-reused"]

        assert post(url, *(make_turn(name, "assistant", name, question="1") for name in "ab")) == ["stored"] * 2


def test_turns_of_two_sources_may_share_ids(tmp_path):
    """The turns even have the same content. Each reply finds its own source's question."""
    questions = [make_turn("1", "user", source) for source in ("shop", "support")]
    replies = [make_turn("2", "assistant", source, question="1") for source in ("shop", "support")]
    with serve_folder(tmp_path) as url, Memory(url) as memory:
        assert post(url, *questions, *replies) == ["stored"] * 4
        assert post(url, *questions, *replies) == ["repeated"] * 4
        assert post(url, make_turn("1", "assistant", "shop")) == ["key-reused"]

        chat = memory.conversation("chat", user="ann")
        messages = sorted(chat.messages(), key=lambda message: message.number)
        assert [reply.question for reply in messages[2:]] == [question.id for question in messages[:2]]

        chat.delete()
        assert post(url, *questions) == ["repeated"] * 2
    assert main(["audit", "verify", "--data", str(tmp_path)]) == 0


def test_events_retried_after_an_upgrade_are_not_stored_again(tmp_path):
    folder, release = tmp_path / "data", tmp_path / "release"
    release.mkdir()
    source = unpack_release("5c20a730", release)
    shutil.copy(served_folder.__file__, source)

    space = make_event("5", "space.create-space.v1") | {"data": {"target": {"user": "ann"}, "parts": [{}]}}
    events = [*EVENTS, make_turn("4", "user"), space]
    command = [sys.executable, "-c", PUBLISH_WITH_0_9_0, folder, json.dumps(events)]
    printed = subprocess.check_output(command, cwd=source, env=os.environ | {"PYTHONPATH": str(source)}, text=True)
    assert printed.count('"accepted"') == 5

    with serve_folder(folder) as url, Memory(url) as memory:
        assert post(url, *events) == ["repeated"] * 5
        assert post(url, make_event("1", "memories.add.v1", "agent/support", text="Has a cat.")) == ["stored"]

        memory.forget(user="ann")
        assert post(url, *events) == ["repeated"] * 5
        assert memory.count(user="ann") == 0
        assert not memory.session("order", user="ann").events()

    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        kept = database.execute("SELECT value FROM commands WHERE value IS NOT NULL").fetchall()
    assert not [value for (value,) in kept if b"Oslo" in value or b"tea" in value or b"approved" in value]
    subprocess.run([Path(sys.executable).with_name("mnemolog"), "audit", "verify", "--data", folder], check=True)
