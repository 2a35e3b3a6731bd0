"""Synthetic versions of the public benchmark datasets, with the same formats but none of the original text."""

import json
import os
import random
import struct
import subprocess
import zipfile
from itertools import count

_SYLLABLES = [consonant + vowel for consonant in "bdfgklmnprstvz" for vowel in "aeiou"]
_seeds = count()


def make_sentence():
    """Return a sentence with unique made-up words."""
    draws = random.Random(next(_seeds))
    return "The {} of the {} is near the {}.".format(*("".join(draws.choices(_SYLLABLES, k=4)) for _ in range(3)))


def write_files(folder, files):
    """Write strings verbatim and other values as JSON, and return the folder."""
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(content if isinstance(content, str) else json.dumps(content), "utf-8")
    return folder


def write_repository(folder, files, branch="main"):
    """Create a bare repository with a single commit of these files."""
    tree = write_files(folder.with_suffix(".tree"), files)
    environment = {"PATH": os.environ["PATH"], "GIT_DIR": str(folder), "GIT_CONFIG_NOSYSTEM": "1"}
    in_tree = ["--work-tree", tree, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for command in (["init", "--bare", "-b", branch], [*in_tree, "add", "."], [*in_tree, "commit", "-m", "Add"]):
        subprocess.run(["git", *command], cwd=tree, env=environment, check=True, capture_output=True)  # noqa: S607


def make_locomo(turns=20, questions=2):
    """Return ten chats. Each question contains a word from the turn that answers it."""
    return [_make_locomo_chat(turns, questions) for _ in range(10)]


def _make_locomo_chat(turns, questions):
    session = [{"dia_id": f"D1:{n}", "speaker": ("Ann", "Ben")[n % 2], "text": make_sentence()} for n in range(turns)]
    return {
        "conversation": {"speaker_a": "Ann", "session_1": session, "session_1_date_time": "1:00 pm on 8 May, 2023"},
        "observation": {
            "session_1_observation": {
                turn["speaker"]: [[f"{turn['speaker']} knows this: {turn['text']}", turn["dia_id"]]]
                for turn in session[:2]
            }
        },
        "qa": [
            {"category": 4, "question": _ask_about(turn["text"]), "answer": turn["text"], "evidence": [turn["dia_id"]]}
            for turn in session[:questions]
        ],
    }


def _ask_about(sentence):
    return f"Where is the {sentence.split()[1]}?"


def make_beam_chat(exchanges):
    """Return the files of one chat, with one question that quotes its first message."""
    turns = [
        [
            {"id": 2 * n + place, "role": role, "content": make_sentence(), "time_anchor": "March-15-2024"}
            for place, role in enumerate(("user", "assistant"))
        ]
        for n in range(exchanges)
    ]
    text = turns[0][0]["content"]
    asked = [{"question": f"{text[:-1]}?", "answer": text, "source_chat_ids": [0]}]
    kinds = {"information_extraction": asked, "knowledge_update": [], "contradiction_resolution": []}
    return {"chat.json": [{"batch_number": 1, "turns": turns}], "probing_questions/probing_questions.json": kinds}


def make_dialogue():
    """Return a Schema-Guided Dialogue sample in which the user books a table for the next day."""
    place = make_sentence().split()[1]
    call = {"service_call": {"parameters": {"place": place}}, "service_results": [{"place": place}], "slots": []}
    spans = [{"start": 0, "exclusive_end": len(place)}]
    booking = {"slots": spans, "actions": [{"canonical_values": ["2019-03-02"]}]}
    return {
        "turns": [
            {"speaker": "USER", "utterance": f"{place} is where I will dine tomorrow.", "frames": [booking]},
            {"speaker": "SYSTEM", "utterance": "For how many?", "frames": [call]},
            {"speaker": "USER", "utterance": "Two.", "frames": []},
            {"speaker": "SYSTEM", "utterance": "Inside?", "frames": []},
            {"speaker": "USER", "utterance": "Yes.", "frames": []},
        ]
    }


def make_business_scene():
    """Return a dialogue of the Business Scene Dialogue corpus."""
    return {"conversation": [{"ja_sentence": make_sentence(), "en_sentence": make_sentence()} for _ in range(3)]}


def make_transcript(number, turns):
    """Return a Claude Code transcript with a tool call in each turn."""
    messages = []
    for turn in range(turns):
        call = {"type": "tool_use", "id": f"call{turn}", "name": "Bash", "input": {"command": make_sentence()}}
        result = {"type": "tool_result", "tool_use_id": call["id"], "content": make_sentence()}
        answer = {"type": "text", "text": make_sentence()}
        messages += [("user", make_sentence()), ("assistant", [call]), ("user", [result]), ("assistant", [answer])]
    records = (
        {
            "type": role,
            "uuid": f"{number}-{place}",
            "parentUuid": f"{number}-{place - 1}" if place else None,
            "sessionId": f"session-{number}",
            "cwd": "/home/ann/shop",
            "timestamp": f"2025-03-01T10:{number:02}:{place:02}Z",
            "message": {"role": role, "content": content},
        }
        for place, (role, content) in enumerate(messages)
    )
    return "".join(json.dumps(record, separators=(",", ":")) + "\n" for record in records)


def write_echo_sources(folder):
    """Create the smallest repositories that the echo benchmark can sample from."""
    articles = {"data": [_make_article() for _ in range(8)]}
    chat = [{"role": role, "content": make_sentence()} for role in ("user", "assistant") * 120]
    stated = make_sentence()
    reminded = [{"preference": stated, "question": "Where?", "response_to_q": f"You said so: {stated}"}]
    requests = [
        {"conversation": {"turn 1": {"user": line, "assistant": line | {"action": "need inference"}}}}
        for line in ({"content": make_sentence()} for _ in range(25))
    ]
    repositories = {
        "LoCoMo": {"data/locomo10.json": make_locomo(4)},
        "BEAM": {f"chats/100K/{n}/{name}": file for n in range(1, 20, 4) for name, file in make_beam_chat(1).items()},
        "PrefEval": {
            "benchmark_dataset/filtered_inter_turns.json": [{"conversation": chat}],
            "SFT/single_pref_remind/places/mistral8x7b_places_2turn.json": reminded,
        },
        "LifeBench": {
            f"life_bench_data/data/{person}/phone_data/agent_chat.json": requests
            for person in ("lumingqiang", "maxiulan")
        },
        "SGD": {f"dev/dialogues_{n:03}.json": [make_dialogue()] for n in range(1, 8, 2)},
        "xquad": {"xquad.en.json": articles},
        "JGLUE": {"datasets/jsquad-v1.3/valid-v1.3.json": articles},
        "BSD": {"dev.json": [make_business_scene() for _ in range(4)]},
    }
    for name, files in repositories.items():
        write_repository(folder / name, files)
    transcripts = {f"{n}/full.jsonl": make_transcript(n, 3 if n else 6) for n in range(21)}
    write_repository(folder / "cli", transcripts, "entire/checkpoints/v1")
    return folder


def _make_article():
    text = make_sentence()
    answer = {"text": text.split()[1], "answer_start": len("The ")}
    return {"paragraphs": [{"context": text, "qas": [{"question": "What is near?", "answers": [answer]}]}]}


def write_translations(wheel, language, translations):
    """Write a wheel that contains one compiled gettext catalog."""
    entries = sorted({"": "Content-Type: text/plain; charset=UTF-8\n", **translations}.items())
    texts = [text.encode() for column in zip(*entries, strict=True) for text in column]
    header_bytes = 28
    catalog = struct.pack("<7I", 0x950412DE, 0, len(entries), header_bytes, header_bytes + 8 * len(entries), 0, 0)
    offset = header_bytes + 8 * len(texts)
    for text in texts:
        catalog += struct.pack("<2I", len(text), offset)
        offset += len(text) + 1
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr(f"django/conf/locale/{language}/LC_MESSAGES/django.mo", catalog + b"\0".join([*texts, b""]))
    return wheel
