"""Run the README's programs and `mnemolog` commands verbatim in an empty folder."""

import asyncio
import os
import re
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from mcp import StdioServerParameters
from mcp.client.client import Client
from mcp.client.stdio import stdio_client

from mnemolog import Memory
from tests.support.examples import matches, read_programs, run_program
from tests.support.on_terminal import start_on_terminal

pytestmark = pytest.mark.unit
README = (Path(__file__).parents[3] / "README.md").read_text("utf-8")


def find_command(name):
    return ["sh", "-c", "exec " + re.search(rf"(?m)(?:^| -- )(mnemolog {name} .*)", README)[1]]


def start_command(name):
    return start_on_terminal(find_command(name))


async def search_over_mcp(query):
    shell, *arguments = find_command("mcp")
    async with Client(
        stdio_client(StdioServerParameters(command=shell, args=arguments, env=dict(os.environ)))
    ) as tools:
        return (await tools.call_tool("search_memories", {"query": query})).structured_content["memories"]


def test_readme_programs_run_and_its_commands_find_the_data_they_stored(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("MNEMOLOG_PORT", "0")  # 8080 may be taken
    subprocess.run(find_command("models"), check=True)
    for program in read_programs("../README.md"):
        run_program(program)
    _diagram, *outputs = read_programs("../README.md", "text")
    printed = capsys.readouterr().out
    assert matches("".join(outputs), printed), printed
    assert "Lives in Oslo." in subprocess.check_output(find_command("audit"), text=True)

    fact = "Ann prefers dark mode."
    with Memory("./memory") as memory:
        memory.add(fact, user="ann")
    assert "I'm vegan." in subprocess.check_output(find_command("search"), text=True)
    with start_command("console") as console:
        link = next(line for line in console if line.strip().startswith("http")).strip()
        assert httpx.get(link, follow_redirects=True, timeout=60).status_code == 200
        assert [hit["text"] for hit in asyncio.run(search_over_mcp("dark mode"))] == [fact]
        with start_command("serve") as server:
            url, token = re.findall(r"=(\S+)", next(line for line in server if "MNEMOLOG_TOKEN=" in line))
            with Memory(url, token=token) as memory:
                assert [entry.text for entry in memory.list(user="ann")] == [fact]
