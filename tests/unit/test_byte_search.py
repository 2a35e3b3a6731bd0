"""The byte search that checks erasures must not miss bytes that move while it reads."""

import pytest

from tests.support.files import find_files, read_files

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("target", ["already read", "new"])
def test_bytes_are_found_after_a_compaction_moves_them(tmp_path, target):
    (tmp_path / "already read").write_bytes(b"")
    source = tmp_path / "later" / "source"
    source.parent.mkdir()
    source.write_bytes(b"secret")
    files = read_files(tmp_path)
    assert next(files)[0].name == "already read"

    source.replace(tmp_path / target)

    assert [path.name for path, raw in files if b"secret" in raw] == [target]


def test_a_dangling_link_is_skipped(tmp_path):
    (tmp_path / "link").symlink_to("missing")
    (tmp_path / "file").write_bytes(b"secret")
    assert find_files(tmp_path, b"secret") == {"file"}
