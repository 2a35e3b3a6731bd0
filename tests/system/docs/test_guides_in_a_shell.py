"""Run the guides' code blocks that need a shell, a server or a scripted model, changing only the addresses."""

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from dataclasses import replace
from pathlib import Path

import httpx2
import pytest
from mcp import StdioServerParameters
from mcp.client.client import Client
from mcp.client.stdio import stdio_client
from mcp.client.streamable_http import streamable_http_client

from deploy.stack.kafka import free_port
from mnemolog import Memory
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
from mnemolog.projections.embedding.model_hub import MULTILINGUAL
from tests.support import models
from tests.support.chat_model import serve_chat_model
from tests.support.examples import fill_in, find_block, read_programs, read_web_application, run_program
from tests.support.on_terminal import start_on_terminal
from tests.support.terminal import Terminal, split_session
from tests.support.web import served

pytestmark = pytest.mark.system
OLLAMA = "http://127.0.0.1:11434/v1"
SERVER = "http://127.0.0.1:8080"


@pytest.fixture(autouse=True)
def in_a_readers_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setenv("MNEMOLOG_PORT", str(free_port()))  # 8080 may be taken
    with Memory("./memory") as memory:
        memory.add("Ann likes tea.", user="ann")


def run_shell(script):
    return subprocess.check_output(["/bin/sh", "-ec", script], text=True)


def start_command(command):
    """Return a context that runs a long-running command, and yields its output lines."""
    return start_on_terminal(["/bin/sh", "-c", f"exec env {command}"])


def wait_for_line(lines, text):
    return next(line for line in lines if text in line)


async def list_over_mcp(transport):
    async with Client(transport) as tools:
        return [entry["text"] for entry in (await tools.call_tool("list_memories", {})).structured_content["memories"]]


async def list_over_http(url, headers):
    async with httpx2.AsyncClient(headers=headers, timeout=60) as http:
        return await list_over_mcp(streamable_http_client(url, http_client=http))


@pytest.mark.parametrize("options", [[], ["--retire"]], ids=["erasing", "retiring"])
def test_mcp_client_starts_the_configured_program(tmp_path, options):
    configuration = fill_in(read_programs("connect/mcp.md", "json")[0], {"/home/ann": str(tmp_path)})
    program = StdioServerParameters(**json.loads(configuration)["mcpServers"]["memory"], env=dict(os.environ))
    program.args += options
    with Memory("./memory") as memory:
        memory.add("The default person rows.", user="local")
    assert asyncio.run(list_over_mcp(stdio_client(program))) == ["The default person rows."]


def test_first_start_prints_the_documented_message():
    serve, _, first_start, *_ = read_programs("connect/http.md", "console")[0].removeprefix("$ ").splitlines()
    with start_command(fill_in(serve, {"./memory": "./new"})) as lines:
        assert wait_for_line(lines, "first start").strip() == first_start


def test_documented_http_mcp_and_console_examples_work_against_one_server():
    serve = read_programs("connect/http.md", "console")[0].removeprefix("$ ").splitlines()[0]
    assert read_programs("connect/sdks.md", "sh")[0] == f"{serve}\n"
    with start_command(serve) as lines:
        url, token = re.findall(r"=(\S+)", wait_for_line(lines, "MNEMOLOG_TOKEN="))

        (client,) = [program for program in read_programs("guide/users.md", "py") if SERVER in program]
        with run_program(fill_in(client, {SERVER: url, "…": token}), Memory=Memory)["memory"] as memory:
            assert memory.count(user="ann") == 1

        Path("token").write_text(f"{token}\n")
        program = fill_in(*read_programs("operate/identity.md"), {SERVER: url, "/run/secrets/token": "token"})
        with run_program(program)["memory"] as memory:
            assert memory.count(user="ann") == 1

        credentials = run_shell(read_programs("connect/sdks.md", "sh")[1])
        assert [word in credentials for word in ("secret", "MNEMOLOG_TOKEN=")] == [True, True]

        link = re.search(r"http\S+", run_shell(find_block("operate/console.md", "mnemolog console")))[0]
        assert link.startswith(url)
        assert httpx2.get(link, follow_redirects=True, timeout=60).status_code == 200

        own_token = re.search(r"MNEMOLOG_TOKEN=(\S+)", run_shell(*read_programs("connect/mcp.md", "sh")))[1]
        configuration = fill_in(read_programs("connect/mcp.md", "json")[1], {SERVER: url, "TOKEN": own_token})
        entry = json.loads(configuration)["mcpServers"]["memory"]
        assert asyncio.run(list_over_http(entry["url"], entry["headers"])) == ["Ann likes tea."]
        codex = tomllib.loads(fill_in(*read_programs("connect/mcp.md", "toml"), {SERVER: url}))
        assert codex["mcp_servers"]["memory"]["url"] == entry["url"]


@pytest.fixture
def chat_model(monkeypatch):
    """Start the chat proxy as documented, export the variables that it prints, and yield its fake model."""
    with serve_chat_model() as model:
        command = fill_in(find_block("connect/chat-proxy.md", "mnemolog serve"), {OLLAMA: model.url, "export ": ""})
        with start_command(" ".join(command.split())) as lines:
            for name, value in re.findall(r"(\w+)=(\S+)", wait_for_line(lines, "MNEMOLOG_TOKEN=")):
                monkeypatch.setenv(name, value)
            yield model


def test_documented_openai_client_example_works_through_the_chat_proxy(chat_model, capsys):
    pytest.importorskip("openai")
    chat_model.script += ["Noted.", "It is 314."]
    program = fill_in("".join(read_programs("connect/chat-proxy.md")), {SERVER: os.environ["MNEMOLOG_URL"]})

    names = run_program(program)

    with names["memory"] as memory, names["client"]:
        assert "monday" not in [chat.name for chat in memory.conversations(user="ann")]
    assert capsys.readouterr().out == "".join(read_programs("connect/chat-proxy.md", "text"))
    _, friday, saturday, *_ = (request.body for request in chat_model.requests)
    assert "My locker number is 314." in str(friday["messages"])
    assert saturday["cache_control"] == {"type": "ephemeral"}


@pytest.mark.skipif(not (shutil.which("curl") and shutil.which("openssl")), reason="curl or openssl is missing")
def test_examples_in_the_monitoring_guide_work(monkeypatch):
    make_token, serve = find_block("operate/monitoring.md", "METRICS_TOKEN=").splitlines()
    monkeypatch.setenv("MNEMOLOG_METRICS_TOKEN", run_shell(f"{make_token}\necho $MNEMOLOG_METRICS_TOKEN").strip())
    settings = find_block("operate/monitoring.md", "LOG_FORMAT") + find_block("operate/console.md", "CONSOLE=")

    with start_command(" ".join([*settings.replace("export ", "").split(), serve])) as lines:
        wait_for_line(lines, "search is ready, after")  # The log prints "search is ready" earlier.
        for session in read_programs("operate/monitoring.md", "console"):
            for block in split_session(session.replace("8080", os.environ["MNEMOLOG_PORT"])):
                Terminal(monkeypatch).run(block)
        assert httpx2.get(f"http://127.0.0.1:{os.environ['MNEMOLOG_PORT']}/console").status_code == 404


def test_documented_linger_example_runs_and_releases_the_folder_on_demand():
    command = fill_in(find_block("operate/folder.md", "LINGER"), {"300": "1"})
    assert "Ann likes tea." in run_shell(command)
    Memory("./memory", exclusive=True).close()  # The background process releases the folder and exits.


def test_port_can_be_set_by_environment_variable():
    port = str(free_port())
    with start_command(fill_in(*read_programs("reference/settings.md", "sh"), {"8081": port})) as lines:
        assert f":{port} " in wait_for_line(lines, "mnemolog serves")


def test_documented_host_options_and_tracing_variables_work():
    """The documented `0.0.0.0` is replaced so that the server only listens on loopback."""
    port, paths = str(free_port()), []
    serve = fill_in(find_block("operate/server.md", "--host"), {"0.0.0.0": "127.0.0.1", "8080": port})  # noqa: S104

    def collect(request):
        paths.append(request.path)
        request.reply(b"")

    with served(collect) as url:
        tracing = fill_in(find_block("operate/monitoring.md", "OTEL_"), {"http://collector:4318": url, "export ": ""})
        with start_command(f"{tracing.strip()} {serve}") as lines:
            assert f"127.0.0.1:{port} " in wait_for_line(lines, "mnemolog serves")
            httpx2.get(f"http://127.0.0.1:{port}/memories", timeout=60)
    assert "/v1/traces" in paths


def test_the_settings_for_an_identity_provider_are_valid():
    settings = "".join(block for block in read_programs("operate/identity.md", "sh") if block.startswith("MNEMOLOG_"))
    Path("secret").write_text("made-up")
    settings = fill_in(settings, {"/run/secrets/oidc": "secret"})
    shown = run_shell(f"set -a\n{settings}mnemolog config check\nmnemolog config show")
    assert "realm_access.roles" in shown


def test_environment_variables_configure_a_language_model():
    with Memory("./memory") as memory:
        memory.conversation("monday", user="ann").add("user", "I have a cat.")
    with models.serving() as model:
        settings = fill_in(*read_programs("guide/learning.md", "sh"), {OLLAMA: model.reset().url, "=…": "=made-up"})
        run_shell(f"{settings}mnemolog learn --data ./memory")
    headers, body = model.asked[0]
    assert (headers["authorization"], body["model"]) == ("Bearer made-up", "llama3.2")


def test_environment_variables_configure_an_embeddings_endpoint():
    requests = []

    def embed(request):
        requests.append(json.loads(request.said()))
        vectors = [{"index": index, "embedding": [0.6, 0.8]} for index in range(len(requests[-1]["input"]))]
        request.reply(json.dumps({"data": vectors}).encode())

    script = find_block("guide/models.md", "_PREFIX") + find_block("guide/models.md", OLLAMA)
    with served(embed) as url:
        run_shell(fill_in(script, {OLLAMA: f"{url}/v1", "=…": "=made-up"}))
    assert requests[0]["model"] == "all-minilm"


def test_documented_model_export_and_index_migration_work():
    """The default model replaces the multilingual one, which is a large download."""
    default = {MULTILINGUAL.repository: DEFAULT_MODEL}
    script = fill_in(find_block("guide/models.md", "MNEMOLOG_MODEL=sentence"), default)
    run_shell(script + find_block("guide/models.md", "--models"))
    assert list(Path("models").glob(f"{DEFAULT_MODEL}*/*.onnx"))

    run_shell(fill_in(find_block("guide/models.md", "vectors migrate"), default))
    with Memory("./memory", model=DEFAULT_MODEL) as memory:
        assert [hit.text for hit in memory.search("hot drinks", user="ann", mode="meaning")] == ["Ann likes tea."]


def test_tutorial_chat_recalls_the_first_run_in_the_second():
    pytest.importorskip("openai")
    Path("chat.py").write_text(read_programs("tutorial.md")[0])
    with models.serving() as model:
        model.says = lambda request: models.said(request, "Mia.")
        settings = fill_in(read_programs("tutorial.md", "sh")[0], {"http://localhost:11434/v1": model.url})
        commands = [block.splitlines()[0].removeprefix("$ ") for block in read_programs("tutorial.md", "console")[:2]]
        assert run_shell(settings + "\n".join(commands)).endswith("</recalled>\nMia.\n")
    assert ["called Mia" in body["messages"][0]["content"] for _, body in model.asked] == [False, True]


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not on the path")
def test_web_application_example_works_with_two_workers(monkeypatch):
    pytest.importorskip("openai")
    pytest.importorskip("fastapi")
    Path("app.py").write_text(read_web_application()[0])
    page = (Path(__file__).parents[3] / "docs" / "guide/web-application.md").read_text("utf-8")
    port = str(free_port())
    with models.serving() as model:
        chunk = b'data: {"choices": [{"delta": {"content": "Noted."}, "finish_reason": "stop"}]}\n\n'
        model.says = lambda request: request.reply(chunk)
        variables = {"OPENAI_BASE_URL": model.url, "OPENAI_API_KEY": "unused", "MODEL": "any", "UVICORN_PORT": port}
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        with start_command(re.search(r"`(uvicorn app:app[^`]*)`", page)[1]) as lines:
            for _ in range(2):
                wait_for_line(lines, "Application startup complete")
            script = fill_in("".join(read_programs("guide/web-application.md", "sh")), {":8000": f":{port}"})
            assert run_shell(script) == "Noted." * 5
    assert ["called Mia" in question for question in model.questions[:3]] == [True, True, False]
    assert len(model.asked) == 4  # The retry did not call the model.


def test_a_damaged_page_is_repaired_without_loss(monkeypatch):
    with Memory("./memory") as memory:
        memory.add_many([{"text": f"Note {number}."} for number in range(199)], user="ann")
    database, page_bytes = Path("memory/mnemolog.db"), 4_096
    content = bytearray(database.read_bytes())
    pages = (slice(start, start + page_bytes) for start in range(0, len(content), page_bytes))
    damaged = next(page for page in pages if b"Note 100." in content[page] and b'"salt"' in content[page])
    content[damaged] = bytes(page_bytes)
    database.write_bytes(content)

    repair, verify = split_session("".join(read_programs("operate/repair.md", "console")))
    Terminal(monkeypatch).run(replace(repair, shown=re.sub(r"\d+", "…", repair.shown)))
    Terminal(monkeypatch).run(verify)

    run_shell("".join(read_programs("operate/repair.md", "sh")))
    with Memory("repaired") as memory:
        assert memory.count(user="ann") == 200
