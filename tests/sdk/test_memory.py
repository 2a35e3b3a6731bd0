"""Run the folder tests of `Memory` against each runtime's server, and check access rights."""

from __future__ import annotations

import re
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from mnemolog import SHARED
from mnemolog.client import Conflict, Invalid, Memory, NotAllowed, NotFound
from mnemolog.client.importer import import_items, read_exports
from tests.support.memory_stories import Remembers, opened
from tests.support.sdk.servers import Runtime, Server

pytestmark = pytest.mark.sdk
README = Path(__file__).parents[2] / "README.md"


def program_of(server: Server, tenant: str) -> str:
    """Return an API token for a whole tenant."""
    return str(server.operate("tokens", "create", "--tenant", tenant)["token"])


class TestServer(Remembers):
    @pytest.fixture(params=["sync", "async"])
    def memory(self, request: pytest.FixtureRequest, small_server: Server, tenant: str) -> Iterator[Any]:
        found = opened(request.param, small_server.url, token=program_of(small_server, tenant))
        yield found
        found.close()


def test_guarantee_8_a_users_token_sees_only_that_user(small_server: Server, tenant: str) -> None:
    tokens = {user: small_server.token(tenant, user) for user in ("ann", "bob")}
    with (
        Memory(small_server.url, token=tokens["ann"]) as ann,
        Memory(small_server.url, token=tokens["bob"]) as bob,
        Memory(small_server.url, token=program_of(small_server, tenant)) as both,
    ):
        secret = ann.add("a secret", user="ann", key="k")
        bob.add("likes tea", user="bob", key="k")
        for ask in (bob.get, bob.delete, bob.history, lambda which: bob.update(which, text="x")):
            with pytest.raises(NotFound):
                ask(secret.id)
        for ask in (
            lambda: bob.list(user="ann"),
            lambda: bob.search("secret", user="ann"),
            lambda: bob.forget(user="bob"),
        ):
            with pytest.raises((NotAllowed, NotFound)):
                ask()
        assert [entry.user for entry in bob.list()] == ["bob"]
        assert [person.user for person in bob.people()] == ["bob"]
        assert [entry.user for entry in both.list()] == ["ann", "bob"]
    with Memory(small_server.url, token="no-such-token") as nobody, pytest.raises(NotAllowed):
        nobody.list()


def test_a_users_token_implies_the_user(small_server: Server, tenant: str) -> None:
    """With a user's token, `user` is optional. With a tenant's token, it is required."""
    with Memory(small_server.url, token=small_server.token(tenant, "ann")) as memory:
        assert memory.add("likes tea").user == "ann"
        assert memory.add_many([{"text": "lives in Oslo"}])[0].user == "ann"
        assert memory.search("tea")[0].text == "likes tea"
        talk = memory.conversation("Monday")
        talk.add("user", "hello")
        assert [message.text for message in talk.messages()] == ["hello"]
        assert [(one.name, one.user) for one in memory.conversations()] == [("Monday", "ann")]
        talk.delete()
    with Memory(small_server.url, token=program_of(small_server, tenant)) as memory:
        for ask in (lambda: memory.add("x"), lambda: memory.search("x"), memory.conversations):
            with pytest.raises(Invalid, match="user: is required"):
                ask()


def test_the_first_program_of_the_readme_runs_on_a_server(
    server: Server, tenant: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("MNEMOLOG_URL", server.url)
    monkeypatch.setenv("MNEMOLOG_TOKEN", program_of(server, tenant))
    _, program = re.findall(r"```python\n(.*?)```", README.read_text("utf-8"), re.DOTALL)
    for _ in range(2):
        exec(program.replace('"./memory"', ""), {})  # noqa: S102 -- our own code
        assert "] user: I'm vegan.\n" in capsys.readouterr().out


def _put(url: str, token: str, n: int) -> list[str]:
    """Put a key ten times, sometimes with an expected version. Return the accepted texts."""
    accepted = []
    with Memory(url, token=token) as memory:
        for turn in range(10):
            text = f"{n}/{turn}"
            seen = memory.list(user="ann")[0].version if turn % 3 == 2 else None
            try:
                memory.add(text, user="ann", key="diet", expected=seen)
            except Conflict:
                continue
            accepted.append(text)
    return accepted


def test_guarantee_4_concurrent_puts_of_one_key_leave_one_memory_with_gapless_versions(
    small_server: Server, tenant: str
) -> None:
    """Every accepted write appears in the memory's history."""
    token = program_of(small_server, tenant)
    with ProcessPoolExecutor(8) as processes:
        putting = [processes.submit(_put, small_server.url, token, n) for n in range(8)]
        accepted = [text for one in putting for text in one.result()]
    with Memory(small_server.url, token=token) as memory:
        (entry,) = memory.list(user="ann")
        history = memory.history(entry.id)
    assert [version.version for version in history] == list(range(1, len(accepted) + 1))
    assert sorted(version.text for version in history) == sorted(accepted)
    assert entry.version == len(accepted) >= 8 * 6


def test_imported_procedure_is_recalled_in_full_and_stays_retired_after_reimport(
    runtime: Runtime, tenant: str, tmp_path: Path
) -> None:
    """Importing again changes nothing, and adding a paragraph to the page does not restore the retired steps."""
    steps = "<Steps>\n<Step>\nFreeze it.\n</Step>\n<Step>\nPhone us.\n</Step>\n</Steps>\n"
    page = tmp_path / "Lost card.mdx"

    with (
        runtime.serve(model="hashing", shared="true") as server,
        Memory(server.url, token=program_of(server, tenant)) as memory,
    ):

        def import_and_ask(text: str) -> dict[str, str]:
            page.write_text(text)
            assert not import_items(memory, read_exports([page]), user=SHARED).problems
            memory.wait_indexed(user=SHARED)
            return {item.text: item.id for item in memory.context("Lost card", user="ann").items}

        found = import_and_ask(steps)
        assert list(found) == ["Lost card: 1. Freeze it.\n2. Phone us."]
        assert import_and_ask(steps) == found

        memory.retire(*found.values())
        found = import_and_ask(f"{steps}\nIt is free.")
        assert list(found) == ["Lost card: (incomplete: part of a section)\nIt is free."]
