"""python -m bench.recall PATH [--tuning] [--peers]: the share of a question's evidence that is found, on average."""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from importlib.util import find_spec
from itertools import groupby
from pathlib import Path

from bench.peers import install_peers
from bench.recall.data import Chat, read_chats
from bench.systems import ChromaPeer, Mem0Peer, MemorySystem
from mnemolog import Memory
from mnemolog.projections.recall.message_vectors import cut_for_model
from mnemolog.runtime.search.model import load_embedder
from mnemolog.runtime.settings.settings import Settings

Find = Callable[[str], Iterable[str]]
"""Returns the ids of the turns that a system finds for a question."""


def fill_ours(memory: Memory, chat: Chat, user: str) -> dict[str, Find]:
    """Add a chat as conversations, and wait for its vectors."""
    ids: dict[str, str] = {}
    for name, grouped in groupby(chat.turns, lambda turn: turn.conversation):
        turns = list(grouped)
        messages = [{"role": one.role, "name": one.name, "text": one.text, "created": one.created} for one in turns]
        added = memory.conversation(name, user=user).add_many(messages)
        ids |= {message.id: turn.id for message, turn in zip(added, turns, strict=True)}
    while memory.search_messages("anything", user=user).missing:
        time.sleep(1)
    return {
        "mnemolog, 10 hits": lambda query: [ids[hit.id] for hit in memory.search_messages(query, user=user)],
        "mnemolog, 1,000 tokens": lambda query: [ids[item.id] for item in memory.context(query, user=user).items],
    }


def fill_peer(peer: MemorySystem, chat: Chat, user: str) -> Find:
    """Add each turn as a text of its own, the same that mnemolog embeds."""
    ids = defaultdict(list)
    for turn in chat.turns:
        ids[cut_for_model({"name": turn.name, "content": turn.text, "role": turn.role.upper()})].append(turn.id)
    for text in ids:
        peer.add(text, user)
    return lambda query: [one for text in peer.search(query, user) for one in ids[text]]


def measure(chats: Iterable[Chat], folder: Path, *, with_peers: bool) -> dict[str, float]:
    """Return each system's recall, and the number of questions."""
    peers: dict[str, MemorySystem] = {}
    if with_peers:
        embedder = load_embedder(Settings(data=folder))
        peers = {"chromadb": ChromaPeer(folder / "chroma", embedder), "mem0": Mem0Peer(folder, embedder)}
    shares: dict[str, list[float]] = defaultdict(list)
    with Memory(folder / "memory") as memory:
        for number, chat in enumerate(chats):
            systems = fill_ours(memory, chat, str(number))
            systems |= {f"{name}, 10 hits": fill_peer(peer, chat, str(number)) for name, peer in peers.items()}
            for name, find in systems.items():
                shares[name] += [len(evidence & set(find(query))) / len(evidence) for query, evidence in chat.questions]
    questions = max(map(len, shares.values()), default=0)
    return {"questions": questions} | {name: round(statistics.mean(found), 3) for name, found in shares.items()}


def main() -> int:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench.recall", description=__doc__)
    parser.add_argument("path", type=Path, help="LoCoMo's locomo10.json, or BEAM's folder chats/100K")
    parser.add_argument("--tuning", action="store_true", help="the half that the ranking was tuned on, not the other")
    parser.add_argument("--peers", action="store_true", help="also chromadb and mem0, which are installed apart")
    options = parser.parse_args()
    if options.peers and not find_spec("mem0"):
        return subprocess.call([install_peers(), "-m", "bench.recall", *sys.argv[1:]])  # noqa: S603 -- our own
    with tempfile.TemporaryDirectory() as folder:
        figures = measure(read_chats(options.path, tuning=options.tuning), Path(folder), with_peers=options.peers)
    sys.stdout.write(json.dumps(figures, indent=2) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
