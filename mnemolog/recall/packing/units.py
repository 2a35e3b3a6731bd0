"""Group messages into units, which are packed together or not at all.

A question and its short replies form one unit, called an *exchange*. Identical units are normally shown once, but "Any
allergy? Yes." may refer to a different guest in each chat. A duplicate is therefore repeated after its *lead-in*, an
earlier line from its own chat.

Lists of lines and units are sorted best first, unless stated otherwise.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from itertools import pairwise

import numpy as np

from mnemolog.projections.words.splitting import has_question
from mnemolog.recall.history.exchanges import flag_replies
from mnemolog.recall.packing.lines import ContextLine, Unit, identify_text
from mnemolog.recall.weights import WEIGHTS


def join_exchanges(messages: Sequence[ContextLine]) -> list[Unit]:
    """Group messages into units. An exchange is ranked by its best message."""
    # Only chats with several lines, at least one of them short, can contain an exchange.
    counts = Counter(line.chat for line in messages)
    chats = {line.chat for line in messages if len(line.text) <= WEIGHTS.short_reply_bytes and counts[line.chat] > 1}
    if not chats:
        return [(line,) for line in messages]

    units = _split_exchanges([line for line in messages if line.chat in chats])
    units += [(line,) for line in messages if line.chat not in chats]
    ranks = {line.id: rank for rank, line in enumerate(messages)}
    return sorted(units, key=lambda unit: min(ranks[line.id] for line in unit))


def _split_exchanges(messages: Sequence[ContextLine]) -> list[Unit]:
    numbers: dict[str | None, int] = {line.id: line.number for line in messages}

    def order_in_chat(line: ContextLine) -> tuple[str, int, bool, int]:
        """Put an answer directly after its question, and the steps after both."""
        return str(line.chat), numbers.get(line.question, line.number), line.is_step, line.number

    lines = sorted(messages, key=order_in_chat)
    # Pair each line with the previous one. The first is paired with itself, so it is never a reply.
    pairs = list(pairwise([lines[0], *lines]))
    is_reply = flag_replies(
        follows=np.array([line.follows(above) and not line.is_step for above, line in pairs]),
        same_speaker=np.array([(line.speaker, line.name) == (above.speaker, above.name) for above, line in pairs]),
        asks=np.array([has_question(line.text) for line in lines]),
        byte_counts=np.array([len(line.text.encode()) for line in lines]),
    )

    starts = np.flatnonzero(~is_reply).tolist()
    return [tuple(lines[start:end]) for start, end in pairwise([*starts, len(lines)])]


def place_copies(units: Sequence[Unit]) -> tuple[list[Unit], dict[str, str]]:
    """Move each older duplicate of an exchange after the best earlier unit from the same chat.

    Return the reordered units, and a dict that maps each duplicate's id to the id of that unit.
    """
    exchanges = sorted((unit for unit in units if len(unit) > 1), key=order_by_time)
    # The exchanges are sorted oldest first, so the dict keeps the newest of any duplicates.
    newest_ids = {identify_text(unit): unit[0].id for unit in exchanges}.values()
    copies = {unit[0].id: unit for unit in exchanges if unit[0].id not in newest_ids}
    if not copies:
        return list(units), {}

    lead_ins = _find_lead_ins([unit for unit in units if unit[0].id not in copies], copies.values())
    placed: list[Unit] = []
    for unit in units:
        if unit[0].id not in lead_ins:
            placed += [unit, *(copies[copy_id] for copy_id, lead_in in lead_ins.items() if lead_in == unit[0].id)]
    return placed, lead_ins


def _find_lead_ins(units: Sequence[Unit], copies: Collection[Unit]) -> dict[str, str]:
    questions = [unit[0] for unit in copies]
    lead_ins = {}
    for first, *_ in reversed(units):  # Iterate in reverse, so that better units overwrite worse ones.
        for question in questions:
            if question.chat == first.chat and question.number > first.number:
                lead_ins[question.id] = first.id
    return lead_ins


def order_by_time(unit: Unit) -> tuple[int, int, int]:
    """Return the key that sorts units oldest first."""
    return unit[0].time, unit[0].stored, unit[0].number
