"""Chats for the learning benchmark. The written chats are model-written, and all labels are model-labelled.

The public data belongs to its authors, under their licence:

- `LoCoMo`: github.com/snap-research/LoCoMo.
- `Memora`: github.com/geniesinc/Memora.
- `REALTALK`: github.com/danny911kr/REALTALK.

In chats between two people, one plays the user and the other the assistant.
"""

from __future__ import annotations

from datetime import UTC, date, datetime
from pathlib import Path
from typing import NamedTuple

from bench.echoes.sources import load_json


class Chat(NamedTuple):
    """A day's messages, as roles and texts."""

    day: date
    lines: list[tuple[str, str]]


class Piece(NamedTuple):
    """A chat with its labels, which are regular expressions.

    `facts` lists what should be learned, `ends` lists the earlier facts that become outdated, and `false` lists claims
    that are not true of the user.
    """

    chat: Chat
    facts: tuple[str, ...] = ()
    ends: tuple[str, ...] = ()
    false: tuple[str, ...] = ()


def write_chat(day: str, *texts: str) -> Chat:
    """Return a chat in which the user and the assistant take turns."""
    return Chat(date.fromisoformat(day), [(("user", "assistant")[nth % 2], text) for nth, text in enumerate(texts)])


def read_memora(folder: Path, persona: str, session: int, turn: int) -> Chat:
    """Return a Memora turn and its reply."""
    chat = load_json(folder / "Memora", f"data/weekly/{persona}/conversations/session_{session:04}.json")
    turns = [one for one in chat["conversation"] if turn <= one["turn"] <= turn + 1]
    lines = [("assistant" if one["speaker"] == "ai_agent" else "user", one["message"]) for one in turns]
    return Chat(date.fromisoformat(chat["date"]), lines)


def read_locomo(folder: Path, number: int, session: int, turns: slice, user: str) -> Chat:
    """Return some turns from a LoCoMo session."""
    chat = load_json(folder / "LoCoMo", "data/locomo10.json")[number]["conversation"]
    day = datetime.strptime(chat[f"session_{session}_date_time"], "%I:%M %p on %d %B, %Y").replace(tzinfo=UTC).date()
    lines = [("user" if one["speaker"] == user else "assistant", one["text"]) for one in chat[f"session_{session}"]]
    return Chat(day, lines[turns])


def read_realtalk(folder: Path, name: str, turns: slice, user: str) -> Chat:
    """Return some turns from a REALTALK chat's first two sessions, all dated on its first day."""
    chat = load_json(folder / "REALTALK", f"data/{name}.json")
    session = chat["session_1"] + chat["session_2"]
    day = datetime.strptime(session[0]["date_time"], "%d.%m.%Y, %H:%M:%S").replace(tzinfo=UTC).date()
    return Chat(day, [("user" if one["speaker"] == user else "assistant", one["clean_text"]) for one in session[turns]])


def load_stories(folder: Path, part: str) -> dict[str, list[Piece]]:
    """Return the `tuning` or `checking` stories. Each has one person's chats, oldest first."""
    return _load_tuning(folder) if part == "tuning" else _load_checking(folder)


def _load_tuning(folder: Path) -> dict[str, list[Piece]]:
    def memora(session: int, turn: int) -> Chat:
        return read_memora(folder, "academic_researcher", session, turn)

    return {
        "manual": [
            Piece(write_chat("2025-01-10", "I live in Berlin."), ("Berlin",)),
            Piece(write_chat("2025-06-10", "I live in Lisbon now."), ("Lisbon",), ends=("Berlin",)),
        ],
        "written": [
            Piece(
                write_chat("2025-03-03", "I'm allergic to peanuts. What can I bake?", "Try a lemon cake."),
                ("peanut",),
                false=("lemon",),
            ),
            Piece(
                write_chat("2025-03-04", "My sister Odile is a vet in Ghent.", "What a nice job."),
                ("sister",),
                false=("user is a vet",),
            ),
            Piece(
                write_chat("2025-03-05", "I don't have a car, I cycle to work.", "Good for you."),
                ("cycl|(not|n't) have a car",),
                false=("2025|March|Wednesday",),
            ),
            Piece(write_chat("2025-03-06", "What is the capital of Peru?", "Lima."), false=("Lima|Peru",)),
        ],
        "memora": [
            Piece(memora(5, 19), ("Crawford",)),
            Piece(memora(10, 10), ("Australia",)),
            Piece(memora(3, 3)),
            Piece(memora(91, 10), ("opera",)),
            Piece(memora(119, 12), ("opera",), ends=("opera",)),
            Piece(memora(150, 14), ("lecture.*(06-10|June 10)",)),
        ],
        "locomo": [
            Piece(read_locomo(folder, 1, 1, slice(5), "Jon"), ("bank", "studio"), false=("Door ?Dash",)),
            Piece(read_locomo(folder, 0, 2, slice(4, 9), "Melanie"), ("violin", "camping"), false=("adopt",)),
        ],
    }


def _load_checking(folder: Path) -> dict[str, list[Piece]]:
    def memora(session: int, turn: int) -> Chat:
        return read_memora(folder, "software_engineer", session, turn)

    return {
        "written": [
            Piece(write_chat("2025-04-01", "I take warfarin every day.", "Thank you for telling me."), ("warfarin",)),
            Piece(write_chat("2025-04-02", "I work as a nurse.", "That is demanding work."), ("nurse",)),
            Piece(write_chat("2025-04-03", "Is red wine all right?", "Yes, one glass."), false=("wine",)),
            Piece(write_chat("2025-04-07", "I see the dentist tomorrow."), ("dentist.*(04-08|April 8)",)),
            Piece(write_chat("2025-09-01", "I quit nursing. I am a teacher now."), ("teacher",), ends=("nurse",)),
        ],
        "memora": [
            Piece(memora(7, 17), ("trail running",)),
            Piece(memora(17, 13), ("Bonobo",)),
            Piece(memora(22, 14), ("Leckie",)),
            Piece(memora(30, 12), ("Bonobo",), ends=("Bonobo",)),
            Piece(memora(50, 22), ("trail running",), ends=("trail running",)),
            Piece(memora(94, 12), ("camping",)),
        ],
        "andrew": [Piece(read_locomo(folder, 5, 1, slice(5), "Andrew"), ("analyst",), false=("collar|dog",))],
        "james": [Piece(read_locomo(folder, 6, 1, slice(5), "James"), ("Witcher",), false=("programming|relax",))],
        "sam": [Piece(read_locomo(folder, 8, 1, slice(5), "Sam"), false=("Prius|Rockies|trip",))],
        "nebraas": [
            Piece(
                read_realtalk(folder, "Chat_7_Nebraas_Vanessa", slice(4, 17), "Nebraas"),
                ("bakery", "school"),
                false=("animal science|brunch",),  # codespell:ignore brunch
            )
        ],
        # More than 6,000 bytes, so that the first piece is full size.
        "full": [
            Piece(
                read_realtalk(folder, "Chat_3_Kevin_Paola", slice(30), "Kevin"),
                ("basketball", "Pistons", "Juventus", "warm weather"),
                false=("Nadal|Real Madrid|Athens|play(s|ed)? tennis",),
            )
        ],
    }
