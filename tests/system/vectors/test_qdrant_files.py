"""Check what Qdrant's files retain of erased points, as docs/kafka/erasure.md describes. `-s` prints it."""

import asyncio
import base64
import os
import struct
from collections import Counter
from contextlib import suppress
from pathlib import Path

import numpy as np
import pytest

from mnemolog.domain.ports.storage import Point, Scope
from mnemolog.projections.qdrant_index.client import connect
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.vectors.points import owner
from tests.support import qdrants
from tests.support.points import identifier
from tests.support.waiting import is_empty, until_async

pytestmark = pytest.mark.system
DIMENSION = 384
EVE = Scope("acme", "agent-of-secrets", "user-of-secrets")


def make_point(number, scope):
    generator = np.random.default_rng(number)
    vector = generator.normal(size=DIMENSION)
    return Point(identifier(number), 0, scope, vector / np.linalg.norm(vector), "message", generator.bytes(720))


def search_files(folder, points):
    """Count the traces of these points in the files, by kind and location."""
    needles = {owner(EVE, "message").encode(): "owner's digest", b"of-secrets": "name"}
    for point in points:
        needles[struct.pack("<4f", *point.vector[:4])] = "vector"
        needles[b"".join(struct.pack(">Bf", 0xFA, number) for number in point.vector[:4])] = "vector"  # in CBOR
        needles[base64.b64encode(point.tokens)[40:64]] = "token vectors"

    found = set()
    for path in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
        with suppress(FileNotFoundError):  # The server may have just deleted the file.
            content = path.read_bytes().rstrip(b"\0")
            place = "write-ahead log" if "wal" in path.parts else "segments"
            found.update((needle, place) for needle in needles if needle in content)
    return Counter((needles[needle], place) for needle, place in found)


def test_erased_vectors_stay_in_the_files_until_the_collection_is_deleted(request):
    server = qdrants.QdrantServer()
    request.addfinalizer(server.remove)
    erased = [make_point(number, EVE) for number in range(20)]
    others = [make_point(number, Scope("acme", "bot", "ann")) for number in range(20, 400)]

    async def run():
        client, collection = connect(server.url, seconds=120), qdrants.collection("model", DIMENSION)
        index = QdrantVectors(client, collection)
        await index.apply(0, erased + others, [], 1)
        await until_async(lambda: search_files(server.folder, erased)["vector", "segments"] == len(erased), 1)

        await index.apply(0, [], [point.id for point in erased], 2)
        remains = search_files(server.folder, erased)
        print(remains)  # noqa: T201 -- the manual reports it
        assert {kind for kind, _ in remains} == {"vector", "token vectors", "owner's digest"}

        await client.delete_collection(collection.name)
        await until_async(lambda: search_files(server.folder, erased), 1, accept=is_empty)
        await index.close()

    asyncio.run(run())
