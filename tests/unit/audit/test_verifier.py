"""The stand-alone verifier accepts valid exports, heads and receipts, and rejects altered ones."""

from __future__ import annotations

import asyncio
import copy
import json
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from mnemolog.audit import verifier
from mnemolog.audit.log_reader import Differences, pages
from mnemolog.audit.proof.erasure_receipt import receipt, scan_partition
from mnemolog.audit.proof.signed_heads import HeadKey, new_head
from mnemolog.audit.transfer.export import ExportManifest, export
from mnemolog.audit.verification.chain_walk import ChainCheck
from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.streams import own_id
from tests.support.histories import Told
from tests.support.logs import read_facts

pytestmark = pytest.mark.unit

KEY, OTHER = HeadKey(bytes(range(32))), HeadKey(bytes(range(1, 33)))


async def heads_of(told: Told) -> dict[int, tuple[int, str]]:
    """Return each slot's number of facts and root."""
    heads: dict[int, tuple[int, str]] = {}
    for partition in range(told.partitions):
        walk = ChainCheck(partition, told.partitions, Differences())
        async for page in pages(told.log, partition):
            walk.take(page)
        heads |= {slot: (size, root.hex()) for slot, (size, root) in walk.heads().items()}
    return heads


class Proofs:
    """A history with three signed heads, its export, and a receipt for each erased item."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.export, self.heads = folder / "export", folder / "heads"
        self.receipts: list[Mapping[str, Any]] = []
        asyncio.run(self._lived())

    async def _lived(self) -> None:
        told, before = Told(21, 2), None
        self.heads.mkdir()
        for _ in range(3):
            await told.more(60)
            before = new_head(KEY, "2026-11-21T00:00:00Z", await heads_of(told), before)
            (self.heads / f"head-{before['number']:08}.json").write_bytes(verifier.canonical(before))
        self.export.mkdir()
        await export(told.log, 2, self.export, ExportManifest("now", {}))
        for partition in range(2):
            told.log.compact(partition, nulls=True)
            for record in await read_facts(told.log, partition):
                if record.headers.get("ce_type", "").split(".")[1:2] == ["erased"]:
                    stream, slot = record.headers["stream"], int(record.headers["slot"])
                    entry = json.loads(record.value or b"")["body"]["took"][0]["subject"]
                    scans = [await scan_partition(told.log, partition, stream, slot, one) for one in (None, entry)]
                    if scan := next((scan for scan in scans if not scan.left()), None):
                        self.receipts.append(KEY.sign_document(receipt(scan, "2026-11-22T00:00:00Z", {"log": 0}, ())))


@pytest.fixture(scope="module")
def proofs(tmp_path_factory: pytest.TempPathFactory) -> Proofs:
    """Provide shared proofs, which tests must not modify."""
    return Proofs(tmp_path_factory.mktemp("proofs"))


def leaves(value: Any, way: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Yield the path to each leaf value."""
    inner = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else None
    if inner is None or not value:
        yield way
    else:
        for step, one in inner:
            yield from leaves(one, (*way, step))


def changed(document: Mapping[str, Any], dice: random.Random) -> dict[str, Any]:
    """Return a document with one value changed or one field removed."""
    other: Any = copy.deepcopy(document)
    *above, last = dice.choice(list(leaves(other)))
    place = other
    for step in above:
        place = place[step]
    value = place[last]
    if isinstance(value, int):
        place[last] = value + 1
    elif isinstance(value, str) and value:
        at = dice.randrange(len(value))
        place[last] = value[:at] + ("0" if value[at] != "0" else "1") + value[at + 1 :]
    else:
        del place[last]
    return dict(other)


def run(*arguments: object) -> int:
    return verifier.main([str(argument) for argument in arguments])


def test_valid_exports_heads_and_receipts_are_accepted(proofs: Proofs, capsys: pytest.CaptureFixture[str]) -> None:
    trust = ("--trust", KEY.public, "--heads", proofs.heads)
    assert run("export", proofs.export) == 0
    assert run("export", proofs.export, *trust) == 0
    assert run("heads", proofs.heads, "--trust", KEY.public) == 0
    assert "confirmed by 3 signed heads" in capsys.readouterr().out
    assert len(proofs.receipts) > 5
    assert {one["entry"] is None for one in proofs.receipts} == {True, False}, "of whole streams, and of single entries"
    for number, one in enumerate(proofs.receipts):
        file = proofs.folder / f"receipt-{number}.json"
        file.write_text(json.dumps(one))
        assert run("receipt", file, *trust) == 0
        said = capsys.readouterr().out
        assert own_id(one["stream"]) in said
        assert ("requested by" in said) == any(
            not fact["headers"]["actor"].startswith("worker/") for fact in one["erasures"]
        )


def test_a_malformed_trust_key_is_a_usage_error(proofs: Proofs, capsys: pytest.CaptureFixture[str]) -> None:
    for text in ("KEY", KEY.public[:-1]):
        with pytest.raises(SystemExit, match="2"):
            run("heads", proofs.heads, "--trust", text)
        assert "--trust: must be the auditor's public key, 64 hex digits" in capsys.readouterr().err


@pytest.mark.parametrize("seed", range(60))
def test_a_tampered_receipt_is_rejected(proofs: Proofs, tmp_path: Path, seed: int) -> None:
    """A tampered receipt is rejected even with a valid new signature."""
    dice = random.Random(seed)
    forged = changed(dice.choice(proofs.receipts), dice)
    if seed % 2 and forged.keys() >= {"key", "signature"}:
        forged = changed_and_signed(dice.choice(proofs.receipts), dice)
    (tmp_path / "r.json").write_text(json.dumps(forged))
    assert run("receipt", tmp_path / "r.json", "--trust", KEY.public, "--heads", proofs.heads) == 1


def test_a_receipt_for_one_entry_does_not_prove_the_whole_stream_erased(proofs: Proofs) -> None:
    one = next(one for one in proofs.receipts if one["entry"] is not None)
    with pytest.raises(verifier.Refused, match="are not erased"):
        verifier.check_receipt(KEY.sign_document({**one, "entry": None}), KEY.public, [])
    with pytest.raises(verifier.Refused, match="no erased fact for message/another"):
        verifier.check_receipt(KEY.sign_document({**one, "entry": "message/another"}), KEY.public, [])


def test_an_older_receipt_without_an_entry_still_verifies(proofs: Proofs) -> None:
    """The earliest receipts name no entry, so they claim that the whole stream is erased."""
    for one in proofs.receipts:
        first = KEY.sign_document(
            {name: value for name, value in one.items() if name not in {"entry", "key", "signature"}}
        )
        if one["entry"] is None:
            assert re.search(rf"facts? of {one['stream']} erased", verifier.check_receipt(first, KEY.public, []))
        else:
            with pytest.raises(verifier.Refused, match="are not erased"):
                verifier.check_receipt(first, KEY.public, [])


def test_a_receipt_stays_valid_when_its_slot_grows(proofs: Proofs) -> None:
    """A later head may count more facts. An earlier head may not, because that would hide a truncated log.

    At least one head must be earlier, or someone with a stolen key could backdate a receipt to before all heads.
    """
    one = proofs.receipts[0]
    slot, size = one["slot"]["slot"], len(one["slot"]["links"])

    heads = [head for head in verifier.read_heads(proofs.heads) if str(slot) in head["slots"]]

    def check(created: str, facts: int) -> str:
        other = new_head(KEY, created, {slot: (facts, "00" * 32)}, None)
        return verifier.check_receipt(one, KEY.public, [*heads, other])

    assert f"confirmed by {format_count(len(heads), 'signed head')}" in check("2026-11-23T00:00:00Z", size + 1)
    with pytest.raises(verifier.Refused, match="the last are missing"):
        check("2026-11-21T00:00:00Z", size + 1)
    with pytest.raises(verifier.Refused, match="its facts do not match"):
        check("2026-11-23T00:00:00Z", size)
    heads.clear()
    with pytest.raises(verifier.Refused, match="all heads are newer"):
        check("2026-11-23T00:00:00Z", size + 1)


def changed_and_signed(document: Mapping[str, Any], dice: random.Random) -> dict[str, Any]:
    """Return a receipt whose claim is altered, signed with the right key."""
    free = {"key", "signature", "created", "unseen", "format"}
    proved = {name: value for name, value in document.items() if name not in free}
    while True:
        other = changed(proved, dice)
        # Links cover everything in a receipt except transport headers and the absence of an entry.
        sealed = (
            [[one["headers"].get(n) for n in verifier.SEALED] + [one["value"]] for one in other["erasures"]]
            if "erasures" in other
            else None
        )
        same = [[one["headers"].get(n) for n in verifier.SEALED] + [one["value"]] for one in proved["erasures"]]
        if {"entry": None, **other, "erasures": sealed} != {**proved, "erasures": same}:
            return KEY.sign_document({**{name: document[name] for name in ("created", "unseen", "format")}, **other})


@pytest.mark.parametrize("seed", range(40))
def test_a_tampered_head_is_rejected(proofs: Proofs, tmp_path: Path, seed: int) -> None:
    dice = random.Random(seed)
    shutil.copytree(proofs.heads, tmp_path / "heads")
    files = sorted((tmp_path / "heads").iterdir())
    how = seed % 4
    if how == 3:
        files[1].unlink()
    else:
        file = dice.choice(files)
        head = changed(json.loads(file.read_bytes()), dice)
        if how == 1:
            head = {k: v for k, v in json.loads(file.read_bytes()).items() if k not in {"key", "signature"}}
            head = OTHER.sign_document(head)
        file.write_text(json.dumps(head))
    assert run("heads", tmp_path / "heads", "--trust", KEY.public) == 1


@pytest.mark.parametrize("seed", range(50))
def test_a_tampered_export_is_rejected(proofs: Proofs, tmp_path: Path, seed: int) -> None:
    """Lines are changed, dropped, duplicated or swapped, with or without a matching manifest."""
    dice = random.Random(seed)
    shutil.copytree(proofs.export, tmp_path / "export")
    file, told = tmp_path / "export" / "facts.jsonl", tmp_path / "export" / "manifest.json"
    lines = file.read_bytes().splitlines(keepends=True)
    manifest = json.loads(told.read_bytes())
    at, how = dice.randrange(len(lines)), seed % 5
    if how == 0:
        said = json.loads(lines[at])
        name = dice.choice([*verifier.SEALED[:1], *verifier.SEALED[2:], "value", "chain"])
        if name == "value":
            said["value"] = said["value"].replace(":", ": ", 1)
        else:
            said["headers"][name] += "0"
        lines[at] = json.dumps(said).encode() + b"\n"
    elif how == 1:
        del lines[at]
        manifest["facts"] -= 1
    elif how == 2:
        del lines[-3:]
        manifest["facts"] -= 3
    elif how == 4:
        lines.insert(at, lines[at])
        manifest["facts"] += 1
    else:
        manifest["heads"].pop(dice.choice(sorted(manifest["heads"])))
    file.write_bytes(b"".join(lines))
    if seed % 3:
        manifest["sha256"] = verifier.sha256(b"".join(lines)).hex()
    told.write_text(json.dumps(manifest))
    assert run("export", tmp_path / "export", "--heads", proofs.heads, "--trust", KEY.public) == 1


@pytest.mark.parametrize("seed", range(20))
def test_a_tampered_partial_export_is_rejected(proofs: Proofs, tmp_path: Path, seed: int) -> None:
    """Even without a stream's first facts, each exported fact must continue the chain of the one before it."""
    dice = random.Random(seed)
    shutil.copytree(proofs.export, tmp_path / "part")
    file, told = tmp_path / "part" / "facts.jsonl", tmp_path / "part" / "manifest.json"
    lines = [json.loads(line) for line in file.read_bytes().splitlines()]
    late = [line for line in lines if line["headers"]["version"] != "0"]
    there = {(line["headers"]["stream"], int(line["headers"]["version"])) for line in late}

    def write() -> int:
        file.write_bytes(raw := b"".join(json.dumps(line).encode() + b"\n" for line in late))
        manifest = json.loads(told.read_bytes()) | {"chosen": {"since": "then"}, "facts": len(late)}
        told.write_text(json.dumps(manifest | {"sha256": verifier.sha256(raw).hex()}))
        return run("export", tmp_path / "part")

    assert write() == 0
    follows = [one for one in late if (one["headers"]["stream"], int(one["headers"]["version"]) - 1) in there]
    changed = dice.choice(follows)
    changed["value"] = changed["value"].replace(":", ": ", 1)
    assert write() == 1


def test_a_rotated_signing_key_must_be_endorsed_by_the_old_key(tmp_path: Path) -> None:
    first = new_head(KEY, "a", {1: (1, "00" * 32)}, None)
    named = new_head(OTHER, "b", {1: (2, "11" * 32)}, first, old=KEY)
    verifier.check_heads([first, named, new_head(OTHER, "c", {1: (2, "11" * 32)}, named)], KEY.public)
    stranger = new_head(OTHER, "b", {1: (2, "11" * 32)}, first)
    for wrong in ([first, stranger], [first, named, new_head(KEY, "c", {}, named)]):
        with pytest.raises(verifier.Refused):
            verifier.check_heads(wrong, KEY.public)


def test_a_head_with_fewer_or_changed_facts_is_rejected(tmp_path: Path) -> None:
    first = new_head(KEY, "a", {1: (2, "00" * 32)}, None)
    for slots in ({1: (1, "00" * 32)}, {1: (2, "11" * 32)}, {2: (9, "00" * 32)}):
        with pytest.raises(verifier.Refused, match="lost or changed facts"):
            verifier.check_heads([first, new_head(KEY, "b", slots, first)], KEY.public)


def test_the_verifier_runs_as_a_single_file_without_mnemolog(proofs: Proofs, tmp_path: Path) -> None:
    copied = shutil.copy(verifier.__file__, tmp_path / "verify.py")
    program = "import runpy, sys; sys.argv = ['verify', *sys.argv[2:]]; sys.path[:] = [p for p in sys.path if p]\n"
    program += f"try: runpy.run_path({str(copied)!r}, run_name='__main__')\n"
    program += (
        "except SystemExit as end: sys.exit(end.code or len([m for m in sys.modules if m.startswith('mnemolog')]))"
    )
    arguments = [sys.executable, "-P", "-c", program, "-", "export", str(proofs.export)]
    done = subprocess.run(arguments, capture_output=True, text=True, check=False, cwd=tmp_path)
    assert (done.returncode, done.stdout[-15:]) == (0, "a complete log\n"), done.stdout + done.stderr
