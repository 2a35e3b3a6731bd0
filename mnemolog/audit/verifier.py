"""`mnemolog-verify`: check exports, signed heads and receipts offline, without trusting their producer.

The verifier is this single file. It only needs the standard library and `cryptography`, so it can be copied anywhere.
It follows docs/reference/formats.md, which is enough to write another implementation.

Each record in the log is a *fact*. It has a `version` in its stream (the facts of one entity), and an `ordinal` in its
slot (one of 4,096 hash buckets). A fact's hash is called its *link*. A stream's links form a hash chain, and a slot's
links form a Merkle tree. A *head* records the size and root of every slot. An erasure keeps the links of the facts that
it removes in its list `took`.

    mnemolog-verify export FOLDER [--heads FOLDER --trust KEY]
    mnemolog-verify heads FOLDER --trust KEY
    mnemolog-verify receipt FILE --trust KEY [--heads FOLDER]

`KEY` is an Ed25519 public key in hex, obtained from the auditor and not from the log's operator. The exit code is 0 if
all checks pass, 1 if a check fails (the reason is printed), and 2 for a wrong command line.
"""

from __future__ import annotations

import argparse
import hashlib
import io
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

EXPORT, HEAD, RECEIPT = "mnemolog/export/1", "mnemolog/head/1", "mnemolog/receipt/1"
"""The `format` field of each kind of document."""
SIGNED, ROTATED = b"mnemolog/signed/1\n", b"mnemolog/rotation/1\n"
"""Signing prefixes, which keep a document's signature from being reused for a key rotation."""
SEALED = (
    *("ce_type", "ce_time", "ce_subject", "tenant", "stream", "version", "slot", "ordinal"),
    *("command", "index", "count", "actor", "rules"),
)
"""The headers that a link covers, in the order in which they are hashed."""


class Refused(Exception):
    """A check has failed."""


def _format_count(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def refuse_if(wrong: object, text: str) -> None:
    """Raise Refused with this message if `wrong` is true."""
    if wrong:
        raise Refused(text)


# ---- hashes ----------------------------------------------------------------------------------------------------------


def sha256(*parts: bytes) -> bytes:
    """Return the SHA-256 of the concatenated parts."""
    return hashlib.sha256(b"".join(parts)).digest()


def link_of(headers: Mapping[str, str], value: bytes) -> bytes:
    """Return a fact's link, a hash of its length-prefixed sealed headers and its value's hash."""
    texts = [headers[name].encode() for name in SEALED]
    sealed = b"".join(len(text).to_bytes(4, "big") + text for text in texts)
    return sha256(b"mnemolog/link/1", sha256(sealed), sha256(value))


def chain_of(stream: str, links: Sequence[bytes]) -> bytes:
    """Return a stream's chain hash after adding these links."""
    chain = sha256(b"mnemolog/stream/1", stream.encode())
    for link in links:
        chain = sha256(chain, link)
    return chain


def root_of(links: Sequence[bytes]) -> bytes:
    """Return the Merkle root over links (RFC 6962 §2.1)."""
    level = [sha256(b"\x00", link) for link in links]
    if not level:
        return sha256()
    while len(level) > 1:
        pairs = [sha256(b"\x01", level[n], level[n + 1]) for n in range(0, len(level) - 1, 2)]
        # An odd last node moves up unpaired, which gives the same tree as the RFC's recursive split.
        level = pairs + level[len(level) - len(level) % 2 :]
    return level[0]


def canonical(value: Any) -> bytes:
    """Return the canonical JSON that is signed: sorted keys, no spaces, UTF-8."""
    return json.dumps(value, ensure_ascii=False, sort_keys=True, separators=(",", ":")).encode()


# ---- signatures ------------------------------------------------------------------------------------------------------


def check_signature(key: str, signature: str, message: bytes) -> None:
    """Raise Refused unless the signature is valid for this key."""
    try:
        Ed25519PublicKey.from_public_bytes(bytes.fromhex(key)).verify(bytes.fromhex(signature), message)
    except (InvalidSignature, ValueError) as error:
        problem = "the signature was not made by the key"
        raise Refused(problem) from error


def signed(document: Mapping[str, Any]) -> bytes:
    """Return a document's signed bytes, which include everything except the signature."""
    return SIGNED + canonical({name: value for name, value in document.items() if name != "signature"})


def rotated(new: str, previous: str) -> bytes:
    """Return the bytes that an old key signs to endorse a new one. `previous` is the hash of the previous head."""
    return ROTATED + f"{new} {previous}".encode()


def check_heads(heads: Sequence[Mapping[str, Any]], trusted: str) -> None:
    """Check heads, oldest first. Raises Refused.

    1. The first head is signed by the trusted key, or by a key that the trusted one has signed; each later key is
       signed by the one before.
    2. `number` and `previous` connect the heads without a gap.
    3. No slot has fewer facts than before, and a slot with the same number has the same root.
    """
    previous: Mapping[str, Any] | None = None
    key = trusted
    for head in heads:
        label = f"head {head.get('number')}"
        refuse_if(head.get("format") != HEAD, f"{label} is not in the format {HEAD}")

        if head["key"] != key:
            rotation = head.get("rotation") or {}
            refuse_if(rotation.get("key") != key, f"{label} is signed by a key that no trusted key has signed")
            check_signature(key, rotation["signature"], rotated(head["key"], head["previous"] or ""))
            key = head["key"]
        check_signature(key, head["signature"], signed(head))

        if previous is not None:
            refuse_if(
                (head["number"], head["previous"]) != (previous["number"] + 1, sha256(canonical(previous)).hex()),
                f"{label} does not follow head {previous['number']}",
            )
            for slot, old_slot in previous["slots"].items():
                new_slot = head["slots"].get(slot, {"facts": 0})
                refuse_if(
                    new_slot["facts"] < old_slot["facts"]
                    or (new_slot["facts"] == old_slot["facts"] and new_slot["root"] != old_slot["root"]),
                    f"slot {slot} lost or changed facts between head {previous['number']} and head {head['number']}",
                )
        previous = head


def read_heads(folder: Path) -> list[dict[str, Any]]:
    """Return the heads of a folder, oldest first."""
    heads = [json.loads(file.read_bytes()) for file in sorted(folder.glob("head-*.json"))]
    refuse_if(not heads, f"there are no heads in {folder}")
    return sorted(heads, key=lambda head: int(head["number"]))


# ---- exports ---------------------------------------------------------------------------------------------------------


def facts_of(folder: Path, expected: str) -> Iterator[tuple[dict[str, str], bytes]]:
    """Yield the headers and value of each fact. Raises Refused at the end if the file's SHA-256 is not `expected`."""
    digest = hashlib.sha256()
    with (folder / "facts.jsonl").open("rb") as file:
        for line in file:
            digest.update(line)
            fact = json.loads(line)
            yield fact["headers"], fact["value"].encode()
    refuse_if(digest.hexdigest() != expected, "facts.jsonl was changed: its SHA-256 is not the one in the manifest")


class Streams:
    """Collects an export's links, by stream and by slot, and the chain values that its facts state."""

    def __init__(self) -> None:
        self.versions: dict[str, dict[int, bytes]] = {}
        self.ordinals: dict[int, dict[int, bytes]] = {}
        self.chains: dict[tuple[str, int], str] = {}

    def add(self, headers: Mapping[str, str], value: bytes) -> None:
        """Add a fact. For an erasure, also add the links of the facts that it erased."""
        stream = headers["stream"]
        slot = int(headers["slot"])
        link = link_of(headers, value)
        self._put(stream, slot, int(headers["version"]), int(headers["ordinal"]), link)
        self.chains[stream, int(headers["version"])] = headers["chain"]
        if headers["ce_type"].split(".")[1] == "erased":  # as in "memory.erased.v1"
            for erased_fact in json.loads(value)["body"]["took"]:
                self._put(
                    stream,
                    slot,
                    int(erased_fact["version"]),
                    int(erased_fact["ordinal"]),
                    bytes.fromhex(erased_fact["link"]),
                )

    def _put(self, stream: str, slot: int, version: int, ordinal: int, link: bytes) -> None:
        versions = self.versions.setdefault(stream, {})
        ordinals = self.ordinals.setdefault(slot, {})
        refuse_if(version in versions or ordinal in ordinals, f"version {version} of {stream} exists twice")
        versions[version] = ordinals[ordinal] = link

    def check_chains(self, *, whole: bool) -> None:
        """Check every chain. Raises Refused.

        In a partial export, a chain resumes after a gap from the value that the next fact states.
        """
        for stream, links in self.versions.items():
            first_gap = next(n for n in range(len(links) + 1) if n not in links)
            refuse_if(first_gap < len(links) and whole, f"version {first_gap} of {stream} is missing")

            # `chain` is None after a gap, until a fact states it again. Erased facts have a link but no stated chain.
            chain: str | None = None
            previous_version = -1
            for version in sorted(links):
                if version == 0:
                    chain = chain_of(stream, (links[0],)).hex()
                elif version == previous_version + 1 and chain is not None:
                    chain = sha256(bytes.fromhex(chain), links[version]).hex()
                else:
                    chain = None

                stated_chain = self.chains.get((stream, version))
                refuse_if(
                    chain and stated_chain and stated_chain != chain,
                    f"the chain of {stream} breaks at version {version}",
                )
                chain = chain or stated_chain
                previous_version = version

    def count_missing(self) -> int:
        """Count the gaps in the streams' versions. Missing final versions and missing streams leave no gap."""
        return sum(max(links) + 1 - len(links) for links in self.versions.values())

    def links(self, slot: int) -> list[bytes]:
        """Return a slot's links in the order of their ordinals. Raises Refused if one is missing."""
        links = self.ordinals.get(slot, {})
        refuse_if(sorted(links) != list(range(len(links))), f"slot {slot} has missing ordinals: facts were removed")
        return [links[n] for n in range(len(links))]


def check_export(folder: Path, heads: Sequence[Mapping[str, Any]]) -> str:
    """Check an export and return a description of it. Raises Refused.

    A complete export must agree with `heads`, which the caller has checked.
    """
    manifest = json.loads((folder / "manifest.json").read_bytes())
    refuse_if(manifest.get("format") != EXPORT, f"the manifest is not in the format {EXPORT}")
    # "chosen" lists the export's filters, so it is empty for a complete export.
    is_complete = not manifest["chosen"]

    streams = Streams()
    count = 0
    for headers, value in facts_of(folder, manifest["sha256"]):
        streams.add(headers, value)
        count += 1
    refuse_if(count != manifest["facts"], f"there are {count} facts, but the manifest counts {manifest['facts']}")

    streams.check_chains(whole=is_complete)
    if not is_complete:
        refuse_if(heads, "a filtered export cannot be compared with heads")
        return (
            f"{_format_count(count, 'fact')}, a part of a log, internally consistent; "
            f"{_format_count(streams.count_missing(), 'version')} missing before or between the exported facts; "
            "only a complete log proves that nothing was removed"
        )

    # For a complete export, check each slot's size and root against the manifest and the signed heads.
    computed_heads = {str(s): (len(streams.links(s)), root_of(streams.links(s)).hex()) for s in streams.ordinals}
    refuse_if(
        computed_heads
        != {slot: (slot_head["facts"], slot_head["root"]) for slot, slot_head in manifest["heads"].items()},
        "the facts do not match the heads in the manifest",
    )

    for head in heads:
        for slot, signed_slot in head["slots"].items():
            check_slot(int(slot), streams.links(int(slot)), signed_slot, f"head {head['number']} of {head['created']}")
    return f"{_format_count(count, 'fact')}, a complete log" + (
        f", confirmed by {_format_count(len(heads), 'signed head')}" if heads else ""
    )


def check_slot(slot: int, links: Sequence[bytes], slot_head: Mapping[str, Any], name: str) -> None:
    """Raise Refused unless a slot's links agree with its entry in the head `name`."""
    refuse_if(
        len(links) < slot_head["facts"],
        f"slot {slot}: {name} counts {slot_head['facts']} facts, only {len(links)} are left: the last are missing",
    )
    refuse_if(
        root_of(links[: slot_head["facts"]]).hex() != slot_head["root"],
        f"slot {slot}: its facts do not match {name}",
    )


# ---- receipts --------------------------------------------------------------------------------------------------------


def describe_remainder(remainder: Mapping[str, Any]) -> str:
    """Return an item of a receipt's `remains` as text."""
    where = f", partitions {remainder['partitions']}" if remainder["partitions"] else ""
    until = f"; until about {remainder['until']}" if remainder["until"] else ""
    return f"{remainder['amount']} left in the {remainder['place']}{where}: {remainder['why']}{until}"


def _check_search(receipt: Mapping[str, Any], person_records: int) -> str:
    """Describe which places a receipt searched. Raises Refused if erased data was found in any of them."""
    refuse_if("log" not in receipt["left"], "the log itself was not searched")
    remaining_counts = {place: count for place, count in receipt["left"].items() if count}
    reasons = "".join(f"; {describe_remainder(remainder)}" for remainder in receipt.get("remains", ()))
    refuse_if(remaining_counts, f"erased data is still there: {remaining_counts}{reasons}")
    searched_places = ", ".join(receipt["left"])
    summary = f"; nothing is left in what was searched ({searched_places}) on {receipt['created']}"
    summary += "".join(f"; not searched: {place}" for place in receipt.get("unseen", ()))
    if "not_covered" in receipt:
        summary += f"; not covered: {receipt['not_covered']}"
    elif person_records:
        summary += "; this receipt is from an earlier version, which could miss a user's data on Kafka: make a new one"
    return summary


def check_receipt(receipt: Mapping[str, Any], trusted: str, heads: Sequence[Mapping[str, Any]]) -> str:
    """Check an erasure receipt and return what it proves. Raises Refused. The caller has checked `heads`.

    A receipt contains a stream's links by version, its slot's links by ordinal, and the erasure facts:

        {"stream": "acme/group/01a1…", "entry": "message/01a2…", "links": ["59bb…", …], "chain": "8a10…",
         "slot": {"slot": 758, "links": […], "root": "c4d1…"}, "erasures": [{"headers": {…}, "value": "…"}],
         "erased": [{"version": 0, "ordinal": 505, "subject": "message/01a2…", "link": "59bb…"}], "left": {"log": 0}, …}
    """
    # 1. Check that the receipt is signed by the trusted key, or by a key from the heads.
    refuse_if(receipt.get("format") != RECEIPT, f"this is not a receipt in the format {RECEIPT}")
    trusted_keys = {trusted, *(head["key"] for head in heads)}
    refuse_if(receipt["key"] not in trusted_keys, "the receipt is signed by a key that is not trusted")
    check_signature(receipt["key"], receipt["signature"], signed(receipt))

    # 2. Check that the erasures are in the stream's chain, and cover everything that the receipt claims.
    links = _Links(list(map(bytes.fromhex, receipt["links"])), list(map(bytes.fromhex, receipt["slot"]["links"])))
    erasures = [_check_erasure(fact, receipt, links) for fact in receipt["erasures"]]
    summary = _check_coverage(receipt, erasures)

    # 3. Recompute the chain and the slot's root from the links, and compare them with the signed heads.
    chain = chain_of(receipt["stream"], links.by_version)
    refuse_if(chain.hex() != receipt["chain"], "the chain does not follow from the links")
    root = root_of(links.by_ordinal)
    refuse_if(root.hex() != receipt["slot"]["root"], "the slot's root does not follow from the links")
    agreement = _check_against_heads(receipt, links.by_ordinal, heads)

    # 4. Check that no erased data was found in the stores.
    person_records = sum(erasure.person_records for erasure in erasures)
    if person_records:
        summary += f", with {_format_count(person_records, 'record')} of this user"
    summary += _check_search(receipt, person_records)

    if askers := {erasure.actor for erasure in erasures if not erasure.actor.startswith("worker/")}:
        summary += f"; requested by {', '.join(sorted(askers))}"
    return summary + agreement


class _Links(NamedTuple):
    by_version: list[bytes]
    by_ordinal: list[bytes]

    def has(self, link: bytes, version: int, ordinal: int) -> bool:
        return self.by_version[version] == link and self.by_ordinal[ordinal] == link


class _Erasure(NamedTuple):
    """A checked erasure. `person_records` counts the records in other streams that were erased with a user."""

    version: int
    actor: str
    erased_facts: list[dict[str, Any]]
    person_records: int


def _check_erasure(fact: Mapping[str, Any], receipt: Mapping[str, Any], links: _Links) -> _Erasure:
    """Check that an erasure, and each fact that it names, is in the receipt's stream and slot. Raises Refused."""
    headers = fact["headers"]
    value = fact["value"].encode()
    version = int(headers["version"])
    refuse_if(
        headers["stream"] != receipt["stream"] or int(headers["slot"]) != receipt["slot"]["slot"],
        "an erasure belongs to another stream",
    )
    refuse_if(
        not links.has(link_of(headers, value), version, int(headers["ordinal"])),
        f"the erasure at version {version} does not match the chain",
    )

    body = json.loads(value)["body"]
    erased_facts = []
    for erased in body["took"]:
        refuse_if(
            not links.has(bytes.fromhex(erased["link"]), erased["version"], erased["ordinal"]),
            f"the erased version {erased['version']} does not match the chain",
        )
        erased_facts.append({name: erased[name] for name in ("version", "ordinal", "subject", "link")})
    return _Erasure(version, headers["actor"], erased_facts, _count_person_records(body))


def _count_person_records(erasure: Mapping[str, Any]) -> int:
    """Count the records that were erased along with a user.

    The erasure lists its records in `things`, but that list omits the events in the user's own sessions. We therefore
    use its `counts` where they are available.
    """
    things = erasure.get("things", ())
    counts = (erasure.get("extent") or {}).get("counts")
    if not counts:
        return len(things)
    rows = sum(thing.split("/")[-2] in {"memory", "message"} for thing in things)
    return rows + sum(int(counts.get(kind, 0)) for kind in ("spaces", "sessions", "events"))


def _check_coverage(receipt: Mapping[str, Any], erasures: Sequence[_Erasure]) -> str:
    """Check that everything the receipt covers was erased, and describe it. Raises Refused.

    A receipt covers its `entry` if it has one, and otherwise every fact in its stream except the erasures.
    """
    erased = {fact["version"]: fact for erasure in erasures for fact in erasure.erased_facts}
    refuse_if(
        not erased or [erased[version] for version in sorted(erased)] != receipt["erased"],
        "the facts in the receipt do not match the facts that its erasures removed",
    )

    stream = receipt["stream"]
    entry = receipt.get("entry")
    if entry is None:
        intact = set(range(len(receipt["links"]))) - erased.keys() - {erasure.version for erasure in erasures}
        refuse_if(intact, f"{len(intact)} facts of {stream} are not erased")
        return f"{_format_count(len(erased), 'fact')} of {stream} erased"

    covered = [fact for fact in erased.values() if fact["subject"] == entry]
    refuse_if(not covered, f"the receipt shows no erased fact for {entry}")
    return f"{_format_count(len(covered), 'fact')} of {entry} in {stream} erased"


def _check_against_heads(receipt: Mapping[str, Any], links: Sequence[bytes], heads: Sequence[Mapping[str, Any]]) -> str:
    """Compare the links of a receipt's slot with the signed heads, and describe the result. Raises Refused.

    A head signed after the receipt may count more facts, because the slot has grown. If an earlier head does, the
    receipt is from a truncated log.
    """
    slot = receipt["slot"]["slot"]
    agreed = too_new = 0
    for head in heads:
        slot_head = head["slots"].get(str(slot))
        if not slot_head:
            continue
        if head["created"] > receipt["created"] and slot_head["facts"] > len(links):
            too_new += 1
        else:
            check_slot(slot, links, slot_head, f"head {head['number']} of {head['created']}")
            agreed += 1

    refuse_if(
        too_new and not agreed,
        "all heads are newer than the receipt, and none can be compared with it: ask for a new receipt",
    )
    summary = f"; confirmed by {_format_count(agreed, 'signed head')}" if agreed else ""
    return summary + (f", {too_new} too new to compare" if too_new else "")


# ---- the command line ------------------------------------------------------------------------------------------------


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit code."""
    parser = argparse.ArgumentParser(
        prog="mnemolog-verify", description="Check exports, signed heads (the log's root hashes) and receipts, offline."
    )
    verbs = parser.add_subparsers(required=True, dest="verb", metavar="COMMAND")
    for verb, description in (
        ("export", "an export's folder"),
        ("heads", "a folder of heads"),
        ("receipt", "a receipt"),
    ):
        command = verbs.add_parser(verb, help=f"check {description}")
        command.add_argument("path", type=Path, help=description)
        command.add_argument(
            "--trust",
            type=_check_public_key,
            metavar="KEY",
            required=verb != "export",
            help="the auditor's public key, in hex",
        )
        if verb != "heads":
            command.add_argument(
                "--heads",
                type=Path,
                metavar="FOLDER",
                help="a folder of signed heads, as written by `mnemolog audit sign`",
            )
        if verb == "receipt":
            command.add_argument(
                "--strict", action="store_true", help="also exit with status 1 if a store was not searched"
            )

    options = parser.parse_args(arguments)
    if isinstance(sys.stdout, io.TextIOWrapper) and not sys.stdout.isatty():
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")  # Windows defaults to a legacy code page

    try:
        summary, gaps = _run_checks(options)
    except Refused as refused:
        sys.stdout.write(f"REFUSED  {refused}\n")
        return 1
    except (OSError, ValueError, KeyError, TypeError, IndexError, AttributeError) as error:
        sys.stdout.write(f"REFUSED  the input cannot be read: {type(error).__name__}: {error}\n")
        return 1

    sys.stdout.write(f"{summary}\n")
    if gaps:
        sys.stdout.write(f"incomplete: not searched: {'; '.join(gaps)}\n")
    return 1 if gaps and options.strict else 0


def _check_public_key(text: str) -> str:
    try:
        Ed25519PublicKey.from_public_bytes(bytes.fromhex(text))
    except ValueError:
        message = "must be the auditor's public key, 64 hex digits"
        raise argparse.ArgumentTypeError(message) from None
    return text


def _run_checks(options: argparse.Namespace) -> tuple[str, list[str]]:
    """Return what the input proves, and the stores that a receipt has left out. Raises Refused."""
    folder = options.path if options.verb == "heads" else options.heads
    heads: Sequence[Mapping[str, Any]] = ()
    if folder is not None:
        refuse_if(not options.trust, "--heads requires --trust: the public key of the auditor who signed them")
        heads = read_heads(folder)
        check_heads(heads, options.trust)

    if options.verb == "export":
        return check_export(options.path, heads), []
    if options.verb == "receipt":
        receipt = json.loads(options.path.read_bytes())
        return check_receipt(receipt, options.trust, heads), list(map(str, receipt.get("unseen", ())))
    return (
        f"{_format_count(len(heads), 'head')}, signed and without a gap; the last is dated {heads[-1]['created']}",
        [],
    )


if __name__ == "__main__":
    sys.exit(main())
