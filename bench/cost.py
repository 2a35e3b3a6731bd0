"""Measure a turn's input cost with provider caching: `python -m bench.cost locomo10.json chats/100K`.

Each chat's last turns are replayed through the chat route and through `begin_turn`, and then its questions are asked.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import sys
import tempfile
import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle, groupby, islice
from pathlib import Path
from statistics import mean
from typing import Any, NamedTuple

from bench.caches import COLUMNS, Prompt, get_words, price_prompts
from bench.recall.data import Chat, Turn, read_chats
from bench.tables import format_number, format_table
from mnemolog import Memory
from mnemolog.http_client import create_client
from mnemolog.process.server_process import ServerProcess

_VARIANTS: dict[str, dict[str, Any]] = {
    "`recent=10`": {"recent": 10},
    "neither option": {},
    "`window=8000`": {"window": 8_000},
}
_CACHE = {"cache_control": {"type": "ephemeral"}}
_INSTRUCTIONS = "You are a helpful assistant."
_ANSWER_CHARACTERS, _EVIDENCE_CHARACTERS = 1_000, 40
_TIMEOUT_SECONDS = 600


class _Script(NamedTuple):
    """A chat split into its earlier history, the turns to replay, and the questions to ask afterwards."""

    earlier: list[Turn]
    turns: list[tuple[str, str]]
    questions: list[tuple[str, list[str]]]

    def list_requests(self) -> list[tuple[str, str | None]]:
        """Return the turns, then the questions. Questions get no answer, so they stay out of later prompts."""
        return [*self.turns, *((question, None) for question, _ in self.questions)]


class _Model(ThreadingHTTPServer):
    """A fake model that records its last prompt and returns a preset answer. If there is none, it refuses."""

    prompt: Prompt = ()
    answer: str | None = None


class _Handler(BaseHTTPRequestHandler):
    server: _Model

    def do_POST(self) -> None:
        self.server.prompt = json.loads(self.rfile.read(int(self.headers["content-length"])))["messages"]
        self.send_response(HTTPStatus.OK if self.server.answer else HTTPStatus.BAD_REQUEST)
        self.end_headers()
        self.wfile.write(json.dumps({"choices": [{"message": {"content": self.server.answer}}]}).encode())

    def log_message(self, *_arguments: object) -> None:
        """Suppress request logging."""


@contextmanager
def _serve() -> Iterator[tuple[str, _Model]]:
    """Yield the URL of a server, and the model behind its chat route."""
    with _Model(("127.0.0.1", 0), _Handler) as model, tempfile.TemporaryDirectory() as folder:
        threading.Thread(target=model.serve_forever, daemon=True).start()
        settings = {"MNEMOLOG_CHAT_URL": f"http://127.0.0.1:{model.server_port}/v1", "MNEMOLOG_TENANT_RATE": "0"}
        server = ServerProcess(Path(folder) / "data", "--no-auth", environment=os.environ | settings)
        try:
            yield server.wait_ready().url, model
        finally:
            server.stop()
            model.shutdown()


def _read_padding(beam: Path) -> Iterator[str]:
    """Cycle through a language model's answers, because LoCoMo's replies are much shorter than an assistant's."""
    chat = next(read_chats(beam, tuning=False))
    return cycle(_squeeze(turn.text) for turn in chat.turns if turn.role == "assistant")


def _make_script(chat: Chat, count: int, padding: Iterator[str]) -> _Script:
    """Split a chat before its last `count` turns. Its first speaker is the user, and the other the assistant."""
    user = chat.turns[0].name
    messages = [turn._replace(role="user" if turn.name == user else "assistant") for turn in chat.turns]
    runs = [list(run) for _, run in groupby(messages, lambda turn: turn.role)]
    starts = range(0, len(runs) - 1, 2)[-count:]

    turns = []
    for start in starts:
        question, answer = (_squeeze(" ".join(turn.text for turn in run)) for run in runs[start : start + 2])
        turns.append((question, f"{answer} {next(padding)[: max(_ANSWER_CHARACTERS - len(answer), 0)]}".strip()))

    texts = {turn.id: _squeeze(turn.text) for turn in messages}
    asked = random.Random(0).sample(chat.questions, min(count, len(chat.questions)))
    questions = [(question, [texts[name] for name in evidence]) for question, evidence in asked]
    return _Script([turn for run in runs[: starts[0]] for turn in run], turns, questions)


def _store_earlier(memory: Memory, user: str, script: _Script) -> None:
    for name, turns in groupby(script.earlier, lambda turn: turn.conversation):
        messages = [{"role": turn.role, "text": turn.text, "created": turn.created} for turn in turns]
        memory.conversation(name, user=user).add_many(messages)


def _list_plain_prompts(script: _Script) -> list[Prompt]:
    """Return the requests of a client that resends its whole chat."""
    history = [{"role": "system", "content": _INSTRUCTIONS}]
    prompts: list[Prompt] = []
    for question, answer in script.list_requests():
        prompts.append([*history, {"role": "user", "content": question}])
        if answer:
            history += [{"role": "user", "content": question}, {"role": "assistant", "content": answer}]
    return prompts


def _replay_route(memory: Memory, url: str, model: _Model, user: str, script: _Script) -> list[Prompt]:
    headers = {"mnemolog-user": user, "mnemolog-conversation": "chat"}
    prompts: list[Prompt] = []
    with create_client(url, timeout=_TIMEOUT_SECONDS) as client:
        for messages, (_, answer) in zip(_list_plain_prompts(script), script.list_requests(), strict=True):
            memory.wait_indexed(user=user)
            model.answer, model.prompt = answer, ()
            body = {"messages": messages, **_CACHE}
            response = client.post(f"{url}/openai/v1/chat/completions", json=body, headers=headers)
            if not model.prompt:
                response.raise_for_status()
            prompts.append(model.prompt)

    memory.conversation("chat", user=user).delete()
    return prompts


def _replay_turns(memory: Memory, user: str, script: _Script, options: dict[str, Any]) -> list[Prompt]:
    talk = memory.conversation("chat", user=user)
    prompts: list[Prompt] = []
    for question, answer in script.list_requests():
        memory.wait_indexed(user=user)
        turn = talk.begin_turn(question, instructions=_INSTRUCTIONS, pending=not answer, **options)
        if "window" in options:
            turn.mark_cache(_CACHE)
        prompts.append(turn.messages)
        if answer:
            turn.finish(answer)

    talk.delete()
    return prompts


def _score(prompts: Sequence[Prompt], script: _Script) -> list[float]:
    """Return the turns' mean costs, and the fraction of the questions' evidence found in their prompts."""
    shares = []
    for prompt, (_, evidence) in zip(prompts[len(script.turns) :], script.questions, strict=True):
        words = _squeeze(" ".join(map(get_words, prompt)))
        shares.append(mean(any(piece in words for piece in _cut_pieces(text)) for text in evidence))
    return [*price_prompts(prompts[: len(script.turns)]), mean(shares)]


def _cut_pieces(text: str) -> list[str]:
    """Return overlapping pieces of a text, since a context may contain only an excerpt."""
    starts = range(0, max(len(text) - _EVIDENCE_CHARACTERS, 0) + 1, _EVIDENCE_CHARACTERS // 2)
    return [text[start : start + _EVIDENCE_CHARACTERS] for start in starts]


def _squeeze(text: str) -> str:
    return " ".join(text.split())


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the means for each way to build a prompt."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("locomo", type=Path, help="the file data/locomo10.json of github.com/snap-research/locomo")
    parser.add_argument("beam", type=Path, help="the folder chats/100K of github.com/mohammadtavakoli78/BEAM")
    parser.add_argument("--chats", type=int, default=3, help="how many of the held-out chats to replay")
    parser.add_argument("--turns", type=int, default=40, help="how many turns to replay, and questions to ask, in each")
    options = parser.parse_args(arguments)

    padding = _read_padding(options.beam)
    scores: dict[str, list[list[float]]] = defaultdict(list)
    with _serve() as (url, model), Memory(url) as memory:
        for number, chat in enumerate(islice(read_chats(options.locomo, tuning=False), options.chats)):
            user, script = f"user-{number}", _make_script(chat, options.turns, padding)
            _store_earlier(memory, user, script)
            scores["no memory"].append(_score(_list_plain_prompts(script), script))
            scores["chat route"].append(_score(_replay_route(memory, url, model, user, script), script))
            for name, variant in _VARIANTS.items():
                scores[name].append(_score(_replay_turns(memory, user, script, variant), script))

    rows = [
        [name, *(format_number(mean(column)) for column in zip(*chats, strict=True))] for name, chats in scores.items()
    ]
    sys.stdout.write(format_table(["Prompt", *COLUMNS, "Evidence"], rows))


if __name__ == "__main__":
    main()
