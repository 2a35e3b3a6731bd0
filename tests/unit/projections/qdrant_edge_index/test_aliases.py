"""The files of an embedded index keep no digest of an owner whose points are gone."""

import asyncio

import pytest

from mnemolog.domain.ports.storage import Scope
from mnemolog.projections.qdrant_edge_index.aliases import Aliases
from mnemolog.projections.vectors.points import owner
from tests.support.files import find_files
from tests.support.points import SCOPE, apply, found, identifier, point, reopened

pytestmark = pytest.mark.unit
IDA = Scope("acme", "assistant", "ida")


def has_digest(folder, scope):
    return bool(find_files(folder, owner(scope).encode(), bytes.fromhex(owner(scope))))


def fill_index(folder, gone=()):
    index = reopened(folder)
    apply(index, [point(1), point(2, scope=IDA), point(3, scope=IDA)], checkpoint=7)
    apply(index, gone=gone, checkpoint=8)
    asyncio.run(index.close())


def test_guarantee_7_an_owners_digest_goes_with_their_last_point(tmp_path):
    fill_index(tmp_path)
    index = reopened(tmp_path)
    asyncio.run(index.purge([identifier(2)]))
    assert [*found(index, IDA)] == [identifier(3)]

    asyncio.run(index.purge([identifier(3)]))
    assert (has_digest(tmp_path, IDA), has_digest(tmp_path, SCOPE)) == (False, True)
    apply(index, [point(4, scope=IDA)])
    assert ([*found(index)], [*found(index, IDA)]) == ([identifier(1)], [identifier(4)])
    asyncio.run(index.close())


@pytest.mark.parametrize("was_interrupted", [False, True])
def test_guarantee_7_an_index_without_aliases_keeps_its_points_and_loses_old_digests(
    tmp_path, monkeypatch, was_interrupted
):
    with monkeypatch.context() as earlier:  # Releases up to 0.12.0 stored the digests themselves.
        earlier.setattr(Aliases, "find", lambda _, digest: digest)
        fill_index(tmp_path, gone=[identifier(2), identifier(3)])
    (tmp_path / "owners").unlink()
    if was_interrupted:  # The conversion writes the aliases before it replaces the shard.
        Aliases(tmp_path).add([owner(SCOPE)])
    assert has_digest(tmp_path, IDA)

    for _ in range(2):
        index = reopened(tmp_path)
        assert ([*found(index)], asyncio.run(index.checkpoint(0))) == ([identifier(1)], 8)
        asyncio.run(index.close())
    assert not has_digest(tmp_path, IDA)


def test_an_index_that_has_lost_its_aliases_is_rebuilt(tmp_path):
    fill_index(tmp_path)
    (tmp_path / "owners").unlink()
    index = reopened(tmp_path)
    assert asyncio.run(index.checkpoint(0)) is None
    asyncio.run(index.close())


def test_an_interrupted_write_does_not_shift_later_aliases(tmp_path):
    Aliases(tmp_path).add([owner(SCOPE)])
    with (tmp_path / "owners").open("ab") as file:
        file.write(b"half a record")

    aliases = Aliases(tmp_path)
    aliases.add([owner(IDA)])
    assert Aliases(tmp_path).list_digests() == aliases.list_digests()
