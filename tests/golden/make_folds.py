"""Record what fixed logs fold to, in the views and in the sequencer's state: `python -m tests.golden.make_folds`.

Run it after raising a version. It never changes what a version has recorded.

A new type of fact, or new metadata that a view reads, needs a new log in `logs/`. `make_folds NAME` adds the story of
`make.py`, and `make_folds NAME FOLDER` the log of a folder, such as one of `tests/support/system/play_laws.py`.
"""

import hashlib
import json
import lzma
import sys
from collections import defaultdict
from dataclasses import astuple, fields, is_dataclass
from pathlib import Path

from mnemolog.audit.verification.stores import FoldedViews
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.fold import evolve
from mnemolog.domain.values.fact_lists import locate
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.projections import views
from mnemolog.projections.projector import project
from mnemolog.workers.sequencer import snapshot_sqlite
from mnemolog.workers.sequencer.state import State
from tests.golden.make import story
from tests.support.command_line import facts
from tests.support.doubles.snapshot import MemorySnapshot

FOLDS = Path(__file__).with_name("folds.json")
LOGS = Path(__file__).with_name("logs")


def read_logs():
    """Return the records of each fixed log, by its name."""
    logs = {}
    for path in sorted(LOGS.glob("*.json.xz")):
        rows = json.loads(lzma.decompress(path.read_bytes()))
        records = [FactRecord(key, headers, value.encode(), offset) for key, headers, value, offset in rows]
        logs[path.name.removesuffix(".json.xz")] = records
    return logs


def fold_views(records):
    """Yield, for each fact, the rows and places that it has changed, and the lists that get its offset."""
    folded = FoldedViews(project, dict)
    for record in records:
        fact = decode_fact(record)
        folded.take(fact)
        rows = {op.key: [folded.rows.get(op.key), folded.places.get(op.key)] for op in project(fact)}
        yield rows, sorted(name for name, _ in locate([record]))


def fold_state(records):
    """Yield, for each fact, its changes to the sequencer's state."""
    state = State(MemorySnapshot(bytes(32)))
    for record in records:
        delta = evolve(state, decode_fact(record))
        state.apply(delta)
        yield [sorted(getattr(delta, table.name).items()) for table in fields(delta)]


def name_version(fold):
    """Return the version by which a stored result of this fold is trusted."""
    if fold is fold_views:
        return f"views {views.VERSION}"
    return f"state {snapshot_sqlite.VERSION}, format {snapshot_sqlite.fingerprint().hex()[:8]}"


def digest_fold(fold, logs):
    """Return a digest for each log and type of fact, so that a difference names the type."""
    hashes = defaultdict(hashlib.sha256)
    for name, records in logs.items():
        for record, changes in zip(records, fold(records), strict=True):
            text = json.dumps(changes, sort_keys=True, default=_encode_value)
            hashes[f"{name}: {record.headers['ce_type']}"].update(text.encode())
    return {label: digest.hexdigest()[:16] for label, digest in hashes.items()}


def _encode_value(value):
    if isinstance(value, bytes):
        return value.hex()
    return astuple(value) if is_dataclass(value) else sorted(value)


def add_log(name, folder=None):
    records = facts(Path(folder)) if folder else [example.record for example in story().facts]
    records = [record for record in records if record.value and record.key != CONTROL_KEY]
    rows = [(record.key, dict(record.headers), record.value.decode(), record.offset) for record in records]
    with lzma.open(LOGS / f"{name}.json.xz", "xt") as file:
        json.dump(rows, file)


def record_folds():
    recorded, logs = json.loads(FOLDS.read_text()), read_logs()
    current = {}
    for fold in (fold_views, fold_state):
        version = name_version(fold)
        current[version] = digest_fold(fold, logs) | recorded.get(version, {})
    FOLDS.write_text(json.dumps(current, indent=1, sort_keys=True) + "\n")


if __name__ == "__main__":
    if sys.argv[1:]:
        add_log(*sys.argv[1:])
    record_folds()
