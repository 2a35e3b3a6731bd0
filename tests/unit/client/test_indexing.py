"""Even short-lived programs make progress indexing a long history, and erasure removes its index blocks."""

import asyncio
import json
import sqlite3
from contextlib import closing

import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.cli.main import main
from mnemolog.domain.values.errors import Unavailable, Unready
from mnemolog.projections.embedding.torch_model import HashingEmbedder
from mnemolog.recall.search import ScopedSearch
from tests.support.erasure.judge import encode_term
from tests.support.files import find_files
from tests.support.web import served

pytestmark = pytest.mark.unit


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path / "memory") as memory:
        memory.conversation("first", user="ann").add("user", "I keep a zebrafinch")
        for user, chats in (("ann", 3), ("bob", 1)):
            for chat in range(chats):
                memory.conversation(chat, user=user).add_many([{"role": "user", "text": f"Day {n}"} for n in range(70)])
    return tmp_path / "memory"


def count_vectors(folder):
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        return database.execute("SELECT count(*) FROM view_attachments WHERE name = 'vector'").fetchone()[0]


def test_a_short_lived_program_still_makes_indexing_progress(folder):
    with Memory(folder) as memory:
        assert memory.search_messages("day", user="ann").missing == 211
    assert count_vectors(folder) > 0


def test_both_clients_wait_for_the_index(folder):
    async def wait():
        async with AsyncMemory(folder) as memory:
            return await memory.wait_indexed(user="bob")

    progress = []
    with Memory(folder) as memory:
        memory.add("Likes birds", user="ann")
        assert memory.wait_indexed(user="ann", on_progress=lambda *state: progress.append(state)) == 212
        assert memory.wait_indexed(user="nobody") == 0
    assert (progress[-1], count_vectors(folder)) == ((212, 212), 211)
    assert (asyncio.run(wait()), count_vectors(folder)) == (70, 281)


def test_wait_indexed_times_out_if_the_model_stays_unavailable(folder, monkeypatch, caplog):
    def refuse(*_):
        message = "the model is away"
        raise Unready(message)

    with Memory(folder) as memory:
        memory.wait_indexed(user="bob")
        monkeypatch.setattr(HashingEmbedder, "embed", refuse)
        with Memory(folder, patience=0.3) as impatient, pytest.raises(Unavailable):
            impatient.wait_indexed(user="ann")
    assert "the model is away" in caplog.text


def test_the_error_of_wait_indexed_includes_the_models_failure(folder, monkeypatch):
    async def refuse(*_):
        message = "the endpoint answers with the status 503"
        raise Unready(message)

    monkeypatch.setattr(ScopedSearch, "advance_index", refuse)
    with Memory(folder) as memory:
        memory.count(user="ann")
        monkeypatch.setattr(memory, "_patience", 0)
        with pytest.raises(Unavailable, match="status 503"):
            memory.wait_indexed(user="ann")


def test_the_import_suggests_the_index_command(folder, tmp_path, capsys):
    notes = tmp_path / "notes.md"
    notes.write_text("".join(f"- Owns stamp number {n}\n" for n in range(70)))
    assert main(["import", str(notes), "--user", "bob", "--data", str(folder)]) == 0
    assert main(capsys.readouterr().out.split("run: mnemolog ")[1].split()) == 0
    assert (capsys.readouterr().out.split()[-1], count_vectors(folder)) == ("140", 70)
    assert main(["index", "--data", str(folder), "--json"]) == 0
    assert (capsys.readouterr().out, count_vectors(folder)) == ('{"indexed": 351}\n', 281)


def test_the_index_command_covers_all_agents_by_default(folder):
    with Memory(folder) as memory:
        for agent in ("shop", "bank"):
            memory.conversation("first", user="eve", agent=agent).add("user", "My parcel is late")
    for options, vectors in ((["--user=nobody"], 0), (["--agent=shop"], 1), (["--user=eve"], 2), ([], 283)):
        assert main(["index", "--data", str(folder), *options]) == 0
        assert count_vectors(folder) == vectors


def test_the_index_command_lists_skipped_agents_when_using_an_embeddings_endpoint(tmp_path, monkeypatch, capsys):
    texts = []

    def embed(request):
        inputs = json.loads(request.said())["input"]
        texts.extend(inputs)
        request.reply(json.dumps({"data": [{"embedding": [1.0, len(text)]} for text in inputs]}).encode())

    with served(embed) as url:
        monkeypatch.setenv("MNEMOLOG_MODEL", "api:mini")
        monkeypatch.setenv("MNEMOLOG_EMBED_URL", url)
        with Memory(tmp_path) as memory:
            for agent in ("assistant", "shop"):
                memory.conversation("first", user="eve", agent=agent).add("user", f"Hello, {agent}")

        assert main(["index", "--data", str(tmp_path)]) == 0
        assert "may charge for them: 'shop'; index each with --agent" in capsys.readouterr().out
        assert ("Hello, assistant" in texts, "Hello, shop" in texts) == (True, False)
        assert main(["index", "--data", str(tmp_path), "--agent=shop"]) == 0
        assert "Hello, shop" in texts


def test_the_import_says_when_messages_are_embedded_and_can_wait_for_it(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    chat = tmp_path / "chat.jsonl"
    chat.write_text("".join(f'{{"role": "user", "content": "Parcel {n} is late"}}\n' for n in range(70)))
    command = ["import", str(chat), "--user", "bob", "--agent", "shop", "--data", str(tmp_path / "data")]
    assert main(command) == 0
    assert ("first search" in capsys.readouterr().out, count_vectors(tmp_path / "data")) == (True, 0)
    assert main([*command, "--wait"]) == 0
    assert count_vectors(tmp_path / "data") == 70


@pytest.mark.parametrize("erased", ["message", "conversation", "memory", "person"])
def test_guarantee_7_erased_words_are_removed_from_all_index_blocks(folder, erased):
    word = "kookaburra" if erased == "memory" else "zebrafinch"
    term = encode_term(word.encode())
    with Memory(folder) as memory:
        entry = memory.add("Saw a kookaburra", user="ann")
        for number in range(65):
            memory.add(f"Note {number}", user="ann")
        memory.context("birds", user="ann")
    assert find_files(folder, term)
    with Memory(folder) as memory:
        chat = memory.conversation("first", user="ann")
        if erased == "message":
            chat.delete_message(chat.messages()[0].id)
        elif erased == "conversation":
            chat.delete()
        elif erased == "memory":
            memory.delete(entry.id)
        else:
            memory.forget(user="ann")
        memory.context("birds", user="ann")
    assert not find_files(folder, term, word.encode())
