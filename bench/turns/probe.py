"""Use one store, in a process of its own, and report what each piece of work has cost.

`python probe.py KIND FOLDER TEXTS [MODEL_CACHE]` reads a method's name and arguments from each line of its input,
and prints the result as JSON. The same file runs on every release, so it uses only mnemolog's public API.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext
from functools import partial
from importlib import import_module
from itertools import cycle, islice
from pathlib import Path
from typing import Any

Cost = dict[str, float]

_USER, _OTHER_USER = "ann", "bob"
_CONVERSATION_MESSAGES = 100
_HITS = 10
_TURNS, _SEARCHES = 8, 20
"""How many are done in a round."""
_REPLY_CHARACTERS = 1_500
_PAUSE_SECONDS = 0.15
_IDLE_SHARE = 0.02
"""A process is idle when it uses less than this share of a core."""
_MOST_PAUSES = 200


def time_call(call: Callable[[], object]) -> Cost:
    """Return the wall and CPU time of a call in ms, and under `after` the CPU time until the process is idle again."""
    cpu_start = time.process_time()
    wall_start = time.perf_counter()
    call()
    cost = {"cpu": (time.process_time() - cpu_start) * 1e3, "wall": (time.perf_counter() - wall_start) * 1e3}
    return cost | {"after": wait_until_idle() * 1e3}


def wait_until_idle() -> float:
    """Return the CPU seconds that the process has used meanwhile."""
    start = time.process_time()
    for _ in range(_MOST_PAUSES):
        before = time.process_time()
        time.sleep(_PAUSE_SECONDS)
        if time.process_time() - before < _PAUSE_SECONDS * _IDLE_SHARE:
            break
    return time.process_time() - start


@contextmanager
def cache_model_runs(path: Path) -> Iterator[None]:
    """Let ONNX Runtime compute each text once, and keep the results in a file. All folders have the same texts."""
    import pickle

    import numpy as np

    session_class = import_module("onnxruntime").InferenceSession
    run = session_class.run
    outputs_by_text: dict[bytes, list[Any]] = pickle.loads(path.read_bytes()) if path.exists() else {}  # noqa: S301 -- our own
    earlier_count = len(outputs_by_text)

    def run_cached(session: Any, names: Any, inputs: dict[str, Any]) -> list[Any]:
        masks = inputs["attention_mask"].astype(bool)
        keys = [ids[mask].tobytes() for ids, mask in zip(inputs["input_ids"], masks, strict=True)]
        if new_rows := [row for row, key in enumerate(keys) if key not in outputs_by_text]:
            vectors, states = run(session, names, {name: rows[new_rows] for name, rows in inputs.items()})
            for row, vector, state in zip(new_rows, vectors, states, strict=True):
                outputs_by_text[keys[row]] = [vector, state[masks[row]]]
        vectors = np.stack([outputs_by_text[key][0] for key in keys])
        states = np.zeros((*masks.shape, vectors.shape[1]), np.float32)
        states[masks] = np.concatenate([outputs_by_text[key][1] for key in keys])
        return [vectors, states]

    session_class.run = run_cached
    yield
    if len(outputs_by_text) > earlier_count:
        path.with_suffix(".part").write_bytes(pickle.dumps(outputs_by_text))
        path.with_suffix(".part").replace(path)


class Texts:
    """The messages and questions of a data set. Each round gets others."""

    def __init__(self, path: Path) -> None:
        data = json.loads(path.read_bytes())
        self._messages: list[dict[str, Any]] = data["messages"]
        self._questions: list[str] = data["questions"]

    def batch_messages(self, count: int) -> Iterator[list[dict[str, Any]]]:
        """Yield so many messages in conversations, from the start again when the data set ends."""
        messages = cycle(self._messages)
        for _ in range(count // _CONVERSATION_MESSAGES):
            yield list(islice(messages, _CONVERSATION_MESSAGES))

    def batch_memories(self, count: int) -> Iterator[list[str]]:
        """Yield the same texts as memories."""
        for messages in self.batch_messages(count):
            yield [f"{message['name']}: {message['text']}" for message in messages]

    def take_question(self) -> str:
        """Return a question that this process has not asked yet."""
        return self._questions.pop()

    def take_reply(self) -> str:
        """Return a reply of a usual length that this process has not given yet."""
        reply = ""
        while len(reply) < _REPLY_CHARACTERS:
            reply += self._messages.pop()["text"] + " "
        return reply[:_REPLY_CHARACTERS]

    def skip(self, count: int) -> None:
        """Leave out the texts of so many turns, which other processes use."""
        for _ in range(count):
            self.take_question()
            self.take_reply()


def time_searches(search: Callable[[str], Sequence[object]], texts: Texts, count: int = _SEARCHES) -> Cost:
    """Return the mean cost of a search, with the background work that follows."""
    questions = [texts.take_question() for _ in range(count)]

    def search_all() -> None:
        for question in questions:
            assert len(search(question)) == _HITS

    cost = time_call(search_all)
    return {"cpu": (cost["cpu"] + cost["after"]) / count, "wall": cost["wall"] / count}


class MnemologProbe:
    """A folder with the default settings."""

    def __init__(self, folder: Path, texts: Texts) -> None:
        from mnemolog import Memory

        self._open = partial(Memory, folder)
        self._texts = texts
        self._memory = self._open()

    def fill_messages(self, count: int) -> None:
        """Add one person's history and a line of another person, and wait until all is embedded."""
        self._memory.conversation("short", user=_OTHER_USER).add("user", "I have a dog.")
        for number, messages in enumerate(self._texts.batch_messages(count)):
            self._memory.conversation(str(number), user=_USER).add_many(messages)
        while any(self._memory.search_messages("dog", user=user).missing for user in (_USER, _OTHER_USER)):
            time.sleep(1)
        self.reopen()
        self._search_messages()

    def fill_memories(self, count: int) -> None:
        """Add one person's memories, and wait until they are embedded."""
        for texts in self._texts.batch_memories(count):
            self._memory.add_many([{"text": text} for text in texts], user=_USER)
        while self._memory.search("dog", user=_USER).missing:
            time.sleep(1)

    def reopen(self) -> None:
        """Open the folder again, and load the model by a search of another person."""
        self._memory.close()
        self._memory = self._open()
        while self._memory.search_messages("dog", user=_OTHER_USER).missing:
            time.sleep(_PAUSE_SECONDS)
        wait_until_idle()

    def time_first_search(self, _: int) -> Cost:
        """Return the cost of a person's first search since the folder was opened."""
        self.reopen()
        return self._time_message_search()

    def time_search_after_deletion(self, round_: int) -> Cost:
        """Delete an old message, and return the cost of the next search."""
        talk = self._memory.conversation(str(round_), user=_USER)
        talk.delete_message(talk.messages(last=1)[0].id)
        wait_until_idle()
        return self._time_message_search()

    def time_warm_turns(self, _: int) -> Cost:
        """Return the mean cost of a turn. The work in the pauses before and after each reply is counted as `after`."""
        costs = []
        for _turn in range(_TURNS):
            costs += [time_call(self._begin_turn), time_call(self._finish_turn)]
        return {unit: sum(cost[unit] for cost in costs) / _TURNS for unit in costs[0]}

    def time_first_turn(self, round_: int) -> float:
        """Take a turn, and return all CPU time of this process in ms."""
        self._texts.skip(round_)
        self._begin_turn()
        self._finish_turn()
        return time.process_time() * 1e3

    def time_memory_searches(self, _: int) -> Cost:
        """Return the mean cost of a search of memories."""
        return time_searches(self._search_memories, self._texts)

    def close(self) -> None:
        """Close the folder."""
        self._memory.close()

    def _search_memories(self, question: str) -> Sequence[object]:
        while (hits := self._memory.search(question, user=_USER, limit=_HITS)).missing:
            time.sleep(_PAUSE_SECONDS)
        return hits

    def _search_messages(self, question: str = "dog") -> Sequence[object]:
        hits = self._memory.search_messages(question, user=_USER, limit=_HITS)
        assert not hits.missing, "a search by words alone would be quicker"
        return hits

    def _time_message_search(self) -> Cost:
        return time_searches(self._search_messages, self._texts, 1)

    def _begin_turn(self) -> None:
        talk = self._memory.conversation("today", user=_USER)
        question = self._texts.take_question()
        talk.add("user", question)
        self._context = talk.context(question)
        talk.messages(last=10)

    def _finish_turn(self) -> None:
        self._memory.conversation("today", user=_USER).add("assistant", self._texts.take_reply(), given=self._context)


class ChromaProbe:
    """A collection of chromadb with one person's memories, so that it needs no filter."""

    def __init__(self, folder: Path, texts: Texts) -> None:
        from bench.systems import ChromaPeer
        from mnemolog.providers.embedding_model import load_embedder
        from mnemolog.settings.settings import Settings

        self._texts = texts
        self._peer = ChromaPeer(folder, load_embedder(Settings(data=folder)), filtered=False)

    def fill_memories(self, count: int) -> None:
        """Add the memories."""
        for texts in self._texts.batch_memories(count):
            self._peer.add_many(texts, _USER)

    def use_own_embedder(self, models: str) -> None:
        """Embed queries as chromadb does by default, with the files in this folder."""
        self._peer.use_own_embedder(Path(models))

    def time_memory_searches(self, _: int) -> Cost:
        """Return the mean cost of a search."""
        return time_searches(partial(self._peer.search, user=_USER), self._texts)

    def close(self) -> None:
        """Close the folder."""
        self._peer.close()


def main(kind: str, folder: str, texts: str, model_cache: str | None = None) -> None:
    """Answer requests until the input ends. A `model_cache` is for filling, which is not measured."""
    open_probe = ChromaProbe if kind == "chromadb" else MnemologProbe
    with (
        cache_model_runs(Path(model_cache)) if model_cache else nullcontext(),
        closing(open_probe(Path(folder), Texts(Path(texts)))) as probe,
    ):
        for line in sys.stdin:
            method, *arguments = json.loads(line)
            print(json.dumps(getattr(probe, method)(*arguments)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
