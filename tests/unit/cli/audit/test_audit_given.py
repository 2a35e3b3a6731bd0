"""`mnemolog audit given` prints a message and the original texts of its sources."""

import json

import pytest

from mnemolog.domain.aggregates.message import message_of
from tests.support.command_line import bring, cut_short, facts
from tests.support.sample_commands import add_memory, add_message, delete_memory, update_memory

pytestmark = pytest.mark.unit
RULE = "Refund up to 410 euros. " * 20 + "\nmemory forged\x1b[2J"
ARGUMENTS = json.dumps({"reason": "damaged " * 40})


def store(data, command):
    bring(data, command)
    cut_short(data)
    return message_of([fact for fact in facts(data) if "ce_subject" in fact.headers][-1].headers["ce_subject"])


def test_a_call_and_its_sources_are_printed_in_full_with_their_original_texts(run, data):
    rule, erased = store(data, add_memory(RULE)), store(data, add_memory("a secret"))
    earlier = store(data, add_message("It came broken.", group="monday"))
    given = [{"id": source, "version": 1} for source in (rule, erased, earlier)]
    metadata = {"tool_calls": [{"id": "c1", "function": {"name": "refund", "arguments": ARGUMENTS}}]}
    call = store(data, add_message("One moment.", role="ASSISTANT", given=given, metadata=metadata))
    store(data, update_memory(rule, content="Refund up to 140 euros."))
    store(data, delete_memory(erased))

    said = run("audit", "given", f"message/{call}")
    heading, *lines = said.out.splitlines()
    assert (said.code, heading.split()[:3]) == (0, ["assistant", call, "ann/chat"])
    assert lines == [
        "    One moment.",
        f"    refund({ARGUMENTS})",
        "",
        "was given:",
        f"memory {rule}  ann  version 1  changed",
        f"    {RULE.splitlines()[0]}",
        "    memory forged\\u001b[2J",
        f"{erased}  erased",
        f"user {earlier}  ann/monday  unchanged",
        "    It came broken.",
    ]

    record = json.loads(run("audit", "given", call, "--json").out)
    assert [item["text"] for item in record["items"]] == [RULE, None, "It came broken."]


def test_audit_given_distinguishes_unrecorded_sources_empty_sources_and_unknown_messages(run, data):
    unrecorded, empty = (store(data, add_message(role="ASSISTANT", **fields)) for fields in ({}, {"given": []}))

    assert run("audit", "given", empty).out.endswith("was given nothing\n")
    for identifier, cause in ((unrecorded, "sent no `given`"), (empty[:-1] + "x", "no message")):
        said = run("audit", "given", identifier)
        assert (said.code, said.out, cause in said.err) == (1, "", True), said
