"""`mnemolog audit sign`, `verify --heads` and `prove-erasure` on a data folder, and the delivery of signed heads."""

from __future__ import annotations

import json
import sqlite3
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from mnemolog.audit import verifier
from mnemolog.files import identify_file
from tests.support.command_line import Run, bring, facts
from tests.support.sample_commands import add_memory, delete_memory

pytestmark = pytest.mark.unit


@pytest.fixture
def memory(run: Run, data: Path) -> str:
    """Store two memories, and return the first one's id."""
    for text in ("a secret", "another"):
        bring(data, add_memory(text))
    run("clients", "create", "--tenant", "acme")
    return facts(data)[0].headers["ce_subject"]


@pytest.fixture
def signer(tmp_path: Path) -> tuple[str, ...]:
    """Return the options for an auditor's key and folder of heads."""
    return ("--key", str(tmp_path / "audit.key"), "--heads", str(tmp_path / "heads"))


def key_of(tmp_path: Path) -> str:
    """Return the public key that signed the newest head."""
    return str(verifier.read_heads(tmp_path / "heads")[-1]["key"])


def test_a_signed_head_reveals_a_truncated_log(
    run: Run, data: Path, tmp_path: Path, memory: str, signer: tuple[str, ...]
) -> None:
    assert run("audit", "sign", *signer).out.startswith("head 1: ")
    assert (tmp_path / "audit.key").stat().st_mode & 0o077 == 0
    heads = ("--heads", str(tmp_path / "heads"), "--trust", key_of(tmp_path))
    assert run("audit", "verify", *heads).code == 0
    database = sqlite3.connect(data / "mnemolog.db")
    database.execute('DELETE FROM facts WHERE "offset" = (SELECT max("offset") FROM facts)')
    database.execute("DELETE FROM commands")
    database.commit()
    database.close()
    said = run("audit", "verify", *heads)
    assert said.code == 1
    assert "the last are missing" in said.out
    assert "the log is inconsistent" in run("audit", "sign", *signer).err, "such a log is not signed"


def test_heads_are_chained_and_a_new_key_must_be_endorsed(
    run: Run, data: Path, tmp_path: Path, memory: str, signer: tuple[str, ...]
) -> None:
    run("audit", "sign", *signer)
    first = key_of(tmp_path)
    bring(data, delete_memory(memory))
    run("clients", "create", "--tenant", "acme")
    run("audit", "sign", *signer)
    new = ("--key", str(tmp_path / "new.key"), *signer[2:])
    assert "signed by another key" in run("audit", "sign", *new).err
    assert run("audit", "sign", *new, "--old-key", signer[1]).code == 0
    verifier.check_heads(verifier.read_heads(tmp_path / "heads"), first)
    for trust in ((), ("--trust", "KEY"), ("--trust", first[:-1])):
        said = run("audit", "verify", "--heads", signer[3], *trust)
        assert said.code == 2, "whom to trust is not in the folder"
        assert "64 hex digits, as `mnemolog audit sign` prints it" in said.err
    other = ("--heads", signer[3], "--trust", key_of(tmp_path))
    assert run("audit", "verify", *other).code == 1, "the trusted key must be the first one"
    assert run("audit", "verify", "--heads", signer[3], "--trust", first).code == 0


class Endpoint(HTTPServer):
    """An HTTP endpoint that accepts or rejects heads, depending on `status`."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Taker)
        self.taken: list[dict[str, Any]] = []
        self.status = 503


class Taker(BaseHTTPRequestHandler):
    server: Endpoint

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        if self.server.status == 200:
            self.server.taken.append(json.loads(body))
        self.send_response(self.server.status)
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 -- the base class uses this name
        """Suppress logging."""


@pytest.fixture
def endpoint() -> Iterator[Endpoint]:
    server = Endpoint()
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield server
    server.shutdown()
    thread.join()
    server.server_close()


def test_signed_heads_are_delivered_in_order_including_previously_missed_ones(
    run: Run, tmp_path: Path, memory: str, signer: tuple[str, ...], endpoint: Endpoint
) -> None:
    also = ("--also", f"http://127.0.0.1:{endpoint.server_port}/heads")
    for _ in range(2):
        said = run("audit", "sign", *signer, *also)
        assert (said.code, "did not accept a signed head" in said.err) == (1, True)
    endpoint.status = 200
    for _ in range(2):
        assert run("audit", "sign", *signer, *also).code == 0
    assert endpoint.taken == verifier.read_heads(tmp_path / "heads")
    assert "must contain http" in run("audit", "sign", *signer, "--also", "ftp://x").err


def test_all_heads_are_resent_if_the_progress_file_is_empty(run, tmp_path, memory, signer, endpoint):
    """Up to 0.3.0, a crash or a full disk could leave the progress file empty."""
    endpoint.status = 200
    also = ("--also", f"http://127.0.0.1:{endpoint.server_port}/heads")
    run("audit", "sign", *signer, *also)
    (progress_file,) = (tmp_path / "heads").glob("sent-*")
    progress_file.write_bytes(b"")
    truncated_file = identify_file(progress_file)
    with progress_file.open("rb"):  # Keep the file open so that its inode is not reused.
        assert run("audit", "sign", *signer, *also).code == 0
        assert identify_file(progress_file) != truncated_file
    first, second = verifier.read_heads(tmp_path / "heads")
    assert endpoint.taken == [first, first, second]
    assert progress_file.read_bytes() == b"2"


@pytest.mark.parametrize(("option", "path"), [("--key", "missing/audit.key"), ("--heads", "file/heads")])
def test_the_error_names_a_path_that_cannot_be_created(run, tmp_path, memory, signer, option, path):
    (tmp_path / "file").touch()
    said = run("audit", "sign", *signer, option, str(tmp_path / path))
    assert said.code == 1
    assert said.err.startswith(f"mnemolog: {tmp_path / path}: ")


def test_guarantee_7_a_receipt_verifies_only_after_the_item_is_fully_erased(
    capsys, run: Run, data: Path, tmp_path: Path, memory: str, signer: tuple[str, ...]
) -> None:
    run("audit", "sign", *signer)
    assert "no data of" in run("audit", "prove-erasure", memory, "--key", signer[1]).err
    bring(data, delete_memory(memory))
    run("clients", "create", "--tenant", "acme")
    run("audit", "sign", *signer)
    file = tmp_path / "receipt.json"
    said = run("audit", "prove-erasure", memory, "--key", signer[1], "--out", str(file))
    reason = f"there is no vector index in {data / 'vectors'}; `mnemolog index` creates it"
    assert (said.code, said.err) == (0, f"not searched: vectors: {reason}\n")
    trust = ["--trust", key_of(tmp_path), "--heads", str(tmp_path / "heads")]
    assert verifier.main(["receipt", str(file), *trust]) == 0
    assert capsys.readouterr().out.splitlines()[-1].startswith("incomplete: not searched: vectors")
    assert verifier.main(["receipt", str(file), *trust, "--strict"]) == 1
    assert "a secret" not in file.read_text()
    database = sqlite3.connect(data / "mnemolog.db")
    database.execute("INSERT INTO view_rows (key, fields) VALUES (?, '{}')", (f"acme/memory/{memory}",))
    database.commit()
    database.close()
    assert run("audit", "prove-erasure", memory, "--key", signer[1], "--out", str(file)).code == 1
    assert verifier.main(["receipt", str(file), *trust]) == 1


def test_signing_requires_a_key_and_a_folder(run: Run, tmp_path: Path, memory: str, signer: tuple[str, ...]) -> None:
    assert "MNEMOLOG_AUDIT_KEY" in run("audit", "sign", *signer[2:]).err
    assert "MNEMOLOG_AUDIT_HEADS" in run("audit", "sign", *signer[:2]).err
    (tmp_path / "audit.key").write_text("no key")
    assert run("audit", "sign", *signer).code == 2
    assert run("audit", "prove-erasure", "nothing", "--key", signer[1]).code == 2
