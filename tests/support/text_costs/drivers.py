"""Benchmarks for inputs that signatures do not reveal: text inside objects, pairs of texts, and streamed replies."""

import asyncio
import json
import math
from collections.abc import Iterator
from datetime import UTC
from functools import partial
from unittest import mock

from mnemolog.cli.terminal import json_lines
from mnemolog.domain.chat.model_apis.messages import convert_reply
from mnemolog.extraction.citing import Citer
from mnemolog.extraction.dating import choose_date
from mnemolog.extraction.guards import Guard
from mnemolog.extraction.pieces import TranscriptLine, split_line
from mnemolog.projections.words import long_texts
from mnemolog.service.echoes import comparison, long_answers
from mnemolog.service.echoes.rarity import WordCounts
from mnemolog.service.echoes.repeats import ParsedAnswer, list_claims
from tests.support.text_costs.discovery import draw_module_runs
from tests.support.text_costs.runs import Run
from tests.support.text_costs.timing import Subject

_READERS = {
    "mnemolog.extraction.pieces": lambda text: list(split_line(TranscriptLine(0, "user", text), 800)),
    "mnemolog.extraction.citing": lambda text: Citer([TranscriptLine(0, "user", text)]).cite("The user keeps zebras."),
    "mnemolog.extraction.dating": lambda text: choose_date(f"I {text}", 0, UTC),
    "mnemolog.extraction.guards": lambda text: _guard([TranscriptLine(0, "user", f"{text}?")]),
    "mnemolog.cli.terminal.json_lines": lambda text: list(json_lines.documents(iter([f'"{{{text}']))),
}
"""A single-text entry point for each module whose functions do not take text directly."""
_ENGLISH = Run("Part § costs 12 euros\n")
_PROSE = Run("Part § is one of those that we have for you, and it is on the invoice.\n")
_SWAHILI = Run("Bidhaa § inagharimu shilingi kwa kila kipande\n")
_THAI = Run("\u0e2a\u0e34\u0e19\u0e04\u0e49\u0e32 § \u0e23\u0e32\u0e04\u0e32\u0e2a\u0e34\u0e1a\u0e1a\u0e32\u0e17\n")


def list_drivers(seed: int) -> Iterator[Subject]:
    """Yield the hand-written timing subjects. Add one for each new operation that takes two growing inputs."""
    for module, read in _READERS.items():
        yield Subject(module, partial(partial, read), draw_module_runs(module, seed))

    pairs = {
        "an echo in one line": (partial(_prepare_echo, ""), [_ENGLISH, _SWAHILI, _THAI]),
        "an echo of a wrong figure": (partial(_prepare_echo, " 13 "), [_ENGLISH]),
        "two versions": (partial(partial, _run_in_pieces, _read_version), [_ENGLISH]),
        "many lines against many": (partial(partial, _run_in_pieces, _compare_lines), [_PROSE]),
        "a long answer to a long question": (partial(partial, _run_in_pieces, _read_answer), [_ENGLISH]),
        "a stream of words": (partial(_prepare_stream, _make_words_delta), [Run("a")]),
        "a stream of a call": (partial(_prepare_stream, partial(_make_call_delta, {})), [Run("a")]),
        "a stream of a call that repeats its name": (
            partial(_prepare_stream, partial(_make_call_delta, {"name": "save"})),
            [Run("a")],
        ),
    }
    for name, (prepare, runs) in pairs.items():
        yield Subject(name, prepare, runs, takes_junk=False)


def _guard(lines):
    return Guard(lines).rejects("Keeps zebras.", lines, 0)


def _prepare_echo(current_figure, text):
    """Prepare an echo check between a multi-line source and an answer with the same words on one line."""
    claims = list_claims(text, current_text=current_figure and text.replace(" 12 ", current_figure))
    return lambda: [*ParsedAnswer(text.replace("\n", ", "), "", "ann").find_matches(claims, WordCounts())]


def _run_in_pieces(work, text):
    """Run with reduced limits, so that 4 KB behaves like 1 MB. The work stays in the measured thread."""
    with (
        mock.patch.multiple(comparison, _CHUNK_CHARACTERS=100, _THOROUGH_WORDS=10),
        mock.patch.object(long_answers, "SENTENCES_PER_WORD", 2),
        mock.patch.object(long_texts, "_INLINE_CHARACTERS", math.inf),
    ):
        steps = work(text)
        try:
            while True:
                steps.send(None)  # Avoid an event loop, which the CPU time cap could leave in a broken state.
        except StopIteration:
            pass


async def _read_version(text):
    await comparison.read_claims(text, current_text=text)


async def _read_answer(text, question=None):
    row = {"agent": "a", "invoker": "b", "role": "USER", "content": text}
    return await comparison.MessageText.read(row, text if question is None else question)


async def _compare_lines(text):
    answer = await _read_answer(text, "")
    word_counts = mock.Mock(read=lambda _: asyncio.sleep(0, WordCounts()))
    return [
        match async for match in answer.find_matches(await comparison.read_claims(text), comparison.NEAR, word_counts)
    ]


def _make_words_delta(piece):
    return {"content": piece}


def _make_call_delta(fields, piece):
    return {"tool_calls": [{"index": 0, "function": {"arguments": piece, **fields}}]}


def _prepare_stream(make_delta, text):
    """Prepare a stream of JSON fragments that form a list of objects, where every other one ends with a brace."""
    pieces = ['{"rows":[']
    for start in range(0, len(text), 32):
        pieces += [json.dumps(dict(enumerate(text[start : start + 32]))), ","]
    pieces.append("{}]}")
    return partial(convert_reply, [{"choices": [{"index": 0, "delta": make_delta(piece)}]} for piece in pieces])
