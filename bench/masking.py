"""Measure masking's misses and false positives on third-party texts.

    python -m bench.masking SETTINGS TRANSCRIPTS [--half tuning|checking] [--show]

SETTINGS is a folder of public `.env.example` files, and TRANSCRIPTS is a folder of Claude Code transcripts. Files are
sorted by name, and every second one is held out for checking. To measure another checkout, put it in PYTHONPATH. Up to
0.8.0, the module to import is `mnemolog.domain.masking`.

The manual's figures use the top-level `.env.example` of 28 GitHub repositories, such as documenso/documenso,
firefly-iii/firefly-iii and sahat/hackathon-starter, each saved as `OWNER+NAME`. The transcripts are the longest for
each of 273 sessions in the entire/checkpoints/v1 branch of entireio/cli, saved by session id.

1. Each secret-looking variable gets a fake value of each kind, in each syntax. It counts as missed if six consecutive
   characters remain. All other variables are tested with a random value.
2. The files' original lines are settings and placeholders, and should be unchanged. A few have a realistic secret.
3. The transcripts' prompts and answers should be unchanged. `--show` prints the changes for review.
"""

from __future__ import annotations

import argparse
import base64
import json
import random
import re
import string
import sys
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from mnemolog.domain.text.masking import mask_secrets

Mask = Callable[[str], str]
_LINE = re.compile(r"^(?:# ?)?(?:export )?(([A-Z][A-Z0-9_]+)=.*)", re.MULTILINE)
_SECRET_NAME = re.compile(r"(?:KEY|SECRET|TOKEN|PASS|PASSWORD|PASSPHRASE|PWD|SALT|CREDENTIALS|KEY_BASE|COOKIES)$")
_PASSWORD_NAME = re.compile(r"(?:PASS|PASSWORD|PASSPHRASE|PWD)$")
_LEFT_CHARACTERS = 6
_ALPHANUMERIC = string.ascii_letters + string.digits
_WORDS = ("harbor", "violet", "monkey", "autumn", "pepper", "dragon", "window", "marble", "copper", "tunnel")
_FRAMES = ("{}={}", "export {}='{}'", '  "{}": "{}",', "      {}: {}", "I set {}={} and it still fails.")


def make_values(name: str, chance: random.Random) -> dict[str, str]:
    """Generate fake values of each kind for a variable."""

    def draw(characters: str, count: int) -> str:
        return "".join(chance.choices(characters, k=count))

    values = {"letters and digits": draw(_ALPHANUMERIC, 32), "Base64": base64.b64encode(chance.randbytes(32)).decode()}
    if _SECRET_NAME.search(name):
        values |= {
            "hexadecimal": chance.randbytes(16).hex(),
            "UUID": str(uuid.UUID(int=chance.getrandbits(128))),
            "parts": f"{draw(string.digits, 10)}:{draw(_ALPHANUMERIC, 12)}.{draw(_ALPHANUMERIC, 20)}",
            "signs": draw(_ALPHANUMERIC + "!@#$%^&*(-_=+)", 24),
            "short": draw(_ALPHANUMERIC, 10),
        }
    if _PASSWORD_NAME.search(name):
        values |= {"chosen": f"{chance.choice(_WORDS).title()}{chance.randrange(2030)}!"}
        values |= {"words": " ".join(chance.sample(_WORDS, 4))}
    return values


def measure_misses(names: list[str], mask: Mask) -> Iterator[tuple[str, int, list[str]]]:
    """Yield the number of trials for each kind of value, and the texts in which masking missed it."""
    chance = random.Random(1)
    trials: defaultdict[str, list[tuple[str, str]]] = defaultdict(list)
    for name in names:
        for kind, value in make_values(name, chance).items():
            label = f"a secret's name, {kind}" if _SECRET_NAME.search(name) else "any other name, random"
            trials[label] += [(value, mask(frame.format(name, value))) for frame in _FRAMES]
    for label, results in sorted(trials.items()):
        yield f"missed: {label}", len(results), [masked for value, masked in results if _is_left(value, masked)]


def _is_left(value: str, masked: str) -> bool:
    return any(value[start : start + _LEFT_CHARACTERS] in masked for start in range(len(value) - _LEFT_CHARACTERS + 1))


def read_messages(transcript: Path) -> Iterator[str]:
    """Yield the user's and assistant's texts, skipping tool content."""
    for line in transcript.read_bytes().splitlines():
        with suppress(ValueError, LookupError, TypeError):
            content = json.loads(line)["message"]["content"]
            yield from [content] if isinstance(content, str) else (part["text"] for part in content if "text" in part)


def list_changes(texts: set[str], mask: Mask) -> list[str]:
    """Return the original lines that masking changes, grouped by text."""
    changes = []
    for text in sorted(texts):
        if (masked := mask(text)) != text:
            kept_lines = set(masked.splitlines())
            changes.append("\n".join(line[:300] for line in text.splitlines() if line not in kept_lines))
    return changes


def main(mask: Mask = mask_secrets) -> None:
    """Print a line for each figure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("settings", type=Path)
    parser.add_argument("transcripts", type=Path)
    parser.add_argument("--half", choices=["tuning", "checking"], default="checking")
    parser.add_argument("--show", action="store_true")
    options = parser.parse_args()
    half = slice(options.half == "checking", None, 2)
    files = sorted(options.settings.iterdir())[half]
    settings = [match for file in files for match in _LINE.findall(file.read_text("utf-8"))]
    lines = {line for line, _ in settings}
    messages = {text for file in sorted(options.transcripts.iterdir())[half] for text in read_messages(file)}
    figures = [
        *measure_misses(sorted({name for _, name in settings}), mask),
        ("changed: the files' own lines", len(lines), list_changes(lines, mask)),
        ("changed: messages", len(messages), list_changes(messages, mask)),
    ]
    for label, count, faults in figures:
        sys.stdout.write(f"{label}: {len(faults)} of {count}\n")
        sys.stdout.writelines(f"    {fault}\n" for fault in faults if options.show)


if __name__ == "__main__":
    main()
