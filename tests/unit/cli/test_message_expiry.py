"""How bulk expiry of messages affects consumers, receipts and restores."""

import pytest

from mnemolog import Memory
from mnemolog.consumers import Erasure, decode_record
from tests.support.clocks import pass_days
from tests.support.command_line import facts

pytestmark = pytest.mark.unit


def list_erased_ids(folder):
    records = [decode_record(record.key, record.value, record.headers) for record in facts(folder)]
    return sorted(identifier for record in records if isinstance(record, Erasure) for identifier in record.ids)


def test_expired_messages_are_erased_with_a_proof_and_are_not_restored(run, data, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Memory(data, model="hashing") as memory:
        chat = memory.conversation("chat", user="ann")
        due_ids = sorted(message.id for message in chat.add_many([{"role": "user", "text": "Old."}] * 5))
        pass_days(monkeypatch, 35)
        chat.add("user", "Recent.")
        run("backup", "backup.tar")
        memory.set_retention(message_days=30)
        run("retention", "sweep")
        memory.set_retention(message_days=None)  # A later sweep would hide a faulty restore.
    assert list_erased_ids(data) == due_ids

    run("audit", "sign", "--key", "audit.key", "--heads", "heads")
    assert run("audit", "prove-erasure", due_ids[2], "--key", "audit.key", "--out", "receipt.json").code == 0
    assert due_ids[2] in (tmp_path / "receipt.json").read_text()

    run("erasures", "list", "erasures.jsonl")
    assert run("restore", "backup.tar", "--erasures", "erasures.jsonl", where=tmp_path / "restored").code == 0
    assert list_erased_ids(tmp_path / "restored") == due_ids
