"""A number is stored exactly, or refused at the entry point. A tool's or a model's number is kept as text."""

import base64
import json
import math
import random
import struct
import subprocess
import sys
from decimal import Decimal

import httpx
import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid
from mnemolog.domain.events.inbox import recover_event
from mnemolog.domain.events.json_input import parse_input
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.numbers import InexactNumber, parse_or_keep
from mnemolog.domain.values.records import CommandRecord
from mnemolog.gateway.openai.requests import parse_completion

pytestmark = pytest.mark.unit

LONG = "1.000000000000000001"
EXACT = (
    "19.90",
    "0.30000000000000004",
    "0.10000000000000001",
    "1E-7",
    "5e-324",
    "-0.0e999",
    "19.9" + "0" * 900,
    "1e23",
)
INEXACT = (LONG, "12345678901234567.89", "9007199254740993.0", "1e-400", "-1e999", "7e-324", "0." + "3" * 900)
INEXACT += ("1e-" + "9" * 30, "1e" + "9" * 30)  # `Decimal` cannot represent these exponents.
INEXACT += tuple(number.upper() for number in INEXACT if "e" in number)
EVENT = {"user": "ann", "session": "run", "type": "paid", "body": {"results": ["NUMBER"]}}
CLOUD_EVENT = {"specversion": "1.0", "id": "1", "source": "shop", "type": "events.add.v1"}


def spell(document, number=LONG):
    return json.dumps(document).replace('"NUMBER"', number)


@pytest.fixture(scope="module")
def send(parts, run):
    client = httpx.AsyncClient(transport=httpx.ASGITransport(parts.app), base_url="http://localhost")

    def send_request(method, url, document=None, number=LONG):
        media_type = "application/cloudevents+json" if url == "/commands" else "application/json"
        content = None if document is None else spell(document, number)
        return run(client.request(method, url, content=content, headers={"content-type": media_type}))

    return send_request


def test_every_way_to_print_a_double_is_accepted():
    rng = random.Random(0)
    doubles = [struct.unpack("d", rng.randbytes(8))[0] for _ in range(1_000)] + [
        2.0**n for n in range(-1_074, 1_024, 7)
    ]
    for value in filter(math.isfinite, doubles):
        for text in (repr(value), f"{value:.16e}", f"{value:.20E}", f"{Decimal(value):f}"):
            assert parse_or_keep(text) == value, text


@pytest.mark.parametrize("number", [*EXACT, "123456789012345678901234567890"], ids=lambda text: text[:24])
def test_an_ordinary_number_is_stored(send, number):
    assert send("POST", "/events", EVENT, number).json()["body"] == {"results": [json.loads(number)]}


@pytest.mark.parametrize("number", INEXACT, ids=lambda text: text[:24])
def test_a_number_that_would_be_rounded_is_refused(send, number):
    message = {"role": "user", "text": "Hello.", "metadata": {"amount": "NUMBER"}}
    encoded = base64.b64encode(spell(EVENT, number).encode()).decode()
    for method, url, document in [
        ("POST", "/events", EVENT),
        ("POST", "/memories", {"user": "ann", "text": "Paid.", "metadata": {"parts": "NUMBER"}}),
        ("POST", "/conversations/chat/messages", {"user": "ann", "messages": [message]}),
        ("POST", "/commands", CLOUD_EVENT | {"data": EVENT}),
        ("POST", "/commands", CLOUD_EVENT | {"data_base64": encoded}),
        ("POST", "/v1/memories", {"agentID": "a", "invokerID": "ann", "content": "Paid.", "metadata": {"n": "NUMBER"}}),
        ("GET", f'/memories?where={{"amount": {number}}}', None),
    ]:
        response = send(method, url, document, number)
        assert response.status_code == 400, url
        assert "send it as a string" in response.text


def test_tool_results_and_a_models_arguments_keep_the_number_as_text(send):
    turn = send("POST", "/conversations/pay/turns", {"user": "bo", "question": "Pay it."}).json()
    url = f"/conversations/pay/turns/{turn['question']['id']}"
    call = {"type": "tool_use", "id": "c1", "name": "pay", "input": {"amount": "NUMBER"}}
    answer = {"user": "bo", "given": [], "answer": {"role": "assistant", "content": [call]}}
    assert send("POST", f"{url}/answer", answer).is_success
    assert send("POST", f"{url}/results", {"user": "bo", "results": {"c1": {"body": "NUMBER"}}}).is_success

    _, reply, result = send("GET", "/conversations/pay/messages?user=bo").json()["items"]
    assert LONG in json.dumps(reply["metadata"])
    assert json.loads(result["text"]) == {"body": LONG}

    arguments = {"name": "add_memory", "arguments": {"text": "Paid.", "metadata": {"amount": "NUMBER"}}}
    assert send(
        "POST", "/mcp?user=bo", {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": arguments}
    ).is_success
    assert send("GET", "/memories?user=bo").json()["items"][0]["metadata"] == {"amount": LONG}


def test_the_chat_proxy_keeps_the_number_as_text_in_messages_only():
    call = {"function": {"name": "pay", "arguments": {"amount": "NUMBER"}}}
    body = parse_completion(
        spell({"top_p": "NUMBER", "messages": [{"role": "assistant", "tool_calls": [call]}]}).encode()
    )
    assert body["messages"][0]["tool_calls"][0]["function"]["arguments"] == {"amount": LONG}
    assert body["top_p"] == float(LONG)


def test_mcp_over_standard_input_keeps_the_number_as_text(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    call = {"name": "add_memory", "arguments": {"text": "Paid.", "metadata": {"amount": "NUMBER"}}}
    command = [sys.executable, "-m", "mnemolog.runtime.cli", "mcp", "--data", str(tmp_path), "--user", "bo"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        for number, (method, params) in enumerate([("initialize", hello), ("tools/call", call)]):
            print(
                spell({"jsonrpc": "2.0", "id": number, "method": method, "params": params}),
                file=process.stdin,
                flush=True,
            )
            assert "result" in json.loads(process.stdout.readline())
    assert process.returncode == 0
    with Memory(tmp_path) as memory:
        assert [entry.metadata for entry in memory.list(user="bo")] == [{"amount": LONG}]


def test_stored_commands_are_parsed_as_before_and_a_dead_letter_is_not_rounded():
    value = spell(CLOUD_EVENT | {"data": EVENT}).encode()
    assert canonical_json.loads(value)["data"]["body"] == {"results": [1.0]}
    assert recover_event(CommandRecord("", {}, value))["data"]["body"] == {"results": [LONG]}


def test_the_shell_refuses_the_number_and_an_import_keeps_it_as_text(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    folder, file = ("--data", str(tmp_path / "data")), tmp_path / "input.json"
    file.write_text(spell({"results": [{"memory": "Paid.", "user_id": "ann", "metadata": {"amount": "NUMBER"}}]}))
    assert main(["import", str(file), *folder]) == 0

    for text in (spell(CLOUD_EVENT | {"data": EVENT}), spell([CLOUD_EVENT | {"data": EVENT}])):
        file.write_text(text)
        assert main(["publish", str(file), *folder]) != 0
        assert "send it as a string" in "".join(capsys.readouterr())
    with pytest.raises(SystemExit):
        main(["add", "Paid.", "--metadata", spell({"amount": "NUMBER"}), *folder])
    assert "send it as a string" in capsys.readouterr().err

    with Memory(folder[1]) as memory:
        assert [entry.metadata["amount"] for entry in memory.list()] == [LONG]
        assert memory.events() == []
        with pytest.raises(Invalid, match="send it as a string"):
            memory.add("Paid.", user="ann", metadata={"amount": Decimal(LONG)})


@pytest.mark.parametrize("inner", ["NUMBER", {"results": "NUMBER"}, {"a": [{"b": {"arguments": "NUMBER"}}]}], ids=str)
@pytest.mark.parametrize(
    ("path", "is_refused"),
    [
        *((path, True) for path in ("limit", "body", "metadata", "where", "data.body")),
        *((path, True) for path in ("messages.body", "messages.metadata.own", "answer.metadata.own")),
        *((path, False) for path in ("results", "arguments", "messages.content", "answer.content")),
        ("messages.metadata.tool_calls", False),
    ],
)
def test_whether_a_number_is_refused_depends_on_who_wrote_it_at_any_depth(path, is_refused, inner):
    document = "NUMBER" if path == "limit" else inner
    for key in reversed(path.split(".")):
        document = {key: document}

    if is_refused:
        with pytest.raises(InexactNumber):
            parse_input(spell(document))
    else:
        assert parse_input(spell(document))[0] == json.loads(spell(document, f'"{LONG}"'))
