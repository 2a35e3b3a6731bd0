"""Measure how accurately a model answers from recalled memories: `python -m bench.answers FOLDER --beam PATH 1 3`.

A reader answers each question from its context alone, and a judge grades the answers blind. Progress is saved in
FOLDER, so the same command resumes after an interruption.

With `--url` and `--model`, an OpenAI-compatible endpoint reads and judges, using the key in OPENAI_API_KEY. Otherwise,
tasks are written to FOLDER/tasks. Give each subfolder to a fresh model, and rerun the command until it prints the
scores. The exit code is 3 while tasks remain.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from contextlib import ExitStack
from importlib.util import find_spec
from pathlib import Path

from bench.answers.journal import Journal, Record
from bench.answers.measure import Measure, Run
from bench.answers.models import Endpoint, EndpointError, Files
from bench.answers.people import Person, read_beam_people, read_locomo_people, replace_questions
from bench.answers.scores import format_scores
from bench.answers.systems import SYSTEMS, Systems
from bench.peers import install_peers
from bench.recall.peers import LANCEDB

_UNFINISHED = 3


def parse_run(text: str) -> Run:
    """Parse "SYSTEM" or "NAME=SYSTEM"."""
    name, _, system = text.rpartition("=")
    if system not in SYSTEMS:
        message = f"there is no system {system!r}; choose from {', '.join(SYSTEMS)}"
        raise argparse.ArgumentTypeError(message)
    return Run(name or system, system)


def make_parser() -> argparse.ArgumentParser:
    """Return the argument parser."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.answers", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--locomo", nargs="+", metavar=("FILE", "CHAT"), help="locomo10.json, and chats from 0 to 9")
    parser.add_argument("--beam", nargs="+", metavar=("DIR", "CHAT"), help="a folder such as chats/100K, and chats")
    parser.add_argument("--questions", type=Path, metavar="FILE", help="JSON lines with `id`, `question` and `points`")
    parser.add_argument(
        "--runs",
        nargs="+",
        type=parse_run,
        default=[Run(system, system) for system in SYSTEMS],
        metavar="[NAME=]SYSTEM",
        help=f"of {', '.join(SYSTEMS)}; the default is all. The others are compared with the first",
    )
    parser.add_argument("--budget", type=int, default=1_000, help="the tokens of a context")
    parser.add_argument("--url", help="the endpoint, such as http://127.0.0.1:11434/v1")
    parser.add_argument("--model", help="the reader's model at the endpoint")
    parser.add_argument("--judge", help="the judge's model, if it is another")
    parser.add_argument(
        "--readers", type=int, choices=range(1, 21), default=4, metavar="N", help="folders for each run"
    )
    return parser


def read_people(options: argparse.Namespace) -> list[Person]:
    """Load the people selected by the arguments. Raises OSError, LookupError or ValueError."""
    people: list[Person] = []
    for arguments, read in ((options.locomo, read_locomo_people), (options.beam, read_beam_people)):
        if arguments:
            people += read(Path(arguments[0]), map(int, arguments[1:]))
    return replace_questions(people, options.questions) if options.questions else people


def claim_folder(options: argparse.Namespace) -> Record | None:
    """Save the arguments that the results depend on. If they differ from an earlier run's, return the old ones."""
    arguments = {name: getattr(options, name) for name in ("budget", "model", "judge", "readers")}
    arguments["beam"] = Path(options.beam[0]).resolve().name if options.beam else None
    path = options.folder / "arguments.json"
    if not path.exists():
        options.folder.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(arguments))
    recorded: Record = json.loads(path.read_bytes())
    return None if recorded == arguments else recorded


def claim_questions(folder: Path, people: list[Person]) -> str | None:
    """Save each question's text, and return the id of any that has changed since its answers were stored."""
    asked = Journal(folder / "questions.jsonl")
    for question in (question for person in people for question in person.questions):
        if question.id not in asked.records:
            asked.add(question.id, text=question.text)
        elif asked.records[question.id]["text"] != question.text:
            return question.id
    return None


def list_tools(run: Run) -> list[Record]:
    """Return the tools of a run."""
    if run.system != "tool":
        return []

    from mnemolog.domain.chat.look_ups import describe_tools  # Other runs must also work with older releases.

    return describe_tools("chat_completions")


def run_measure(options: argparse.Namespace, people: list[Person]) -> int:
    """Run all available work, and print the scores or remaining tasks. Raises EndpointError."""
    files = Files(options.folder / "tasks")
    key = os.environ.get("OPENAI_API_KEY", "")
    model = Endpoint(options.url, options.model, options.judge or options.model, key) if options.url else files
    measure = Measure(options.folder, people, model, options.readers)
    with ExitStack() as stack:
        systems = Systems(options.folder, options.budget, stack)
        for run in options.runs:
            measure.read(run, systems, list_tools(run))
    scores = measure.grade(options.runs)

    for folder, tasks in sorted(files.write_pages().items()):
        print(f"{folder} has {len(tasks)} open tasks, such as {tasks[0]}")
    if scores:
        print(format_scores(scores))
    if missing := sum(len(person.questions) for person in people) - len(scores):
        print(f"{missing} questions are not graded in every run yet. Run this command again.")
    return _UNFINISHED if missing else 0


def main() -> int:
    """Validate the arguments, and run the benchmark."""
    parser = make_parser()
    options = parser.parse_args()
    if bool(options.url) != bool(options.model):
        parser.error("--url and --model need each other")
    try:
        people = read_people(options)
    except (OSError, LookupError, ValueError) as error:
        parser.error(f"the chats or the questions cannot be read: {error!r}")
    if not any(person.questions for person in people):
        parser.error("there is no question. Name a path and chats, as in --beam BEAM/chats/100K 1 3")
    if recorded := claim_folder(options):
        parser.error(f"{options.folder} has results for {recorded}. Use these arguments, or another folder")
    if reused_id := claim_questions(options.folder, people):
        parser.error(f"{options.folder} has another question with the id {reused_id}. Give this one a new id")

    if any(run.system == "lancedb" for run in options.runs) and not find_spec("lancedb"):
        python = install_peers([LANCEDB], "answer-peers")
        return subprocess.call([python, "-m", "bench.answers", *sys.argv[1:]])  # noqa: S603 -- our own command
    try:
        return run_measure(options, people)
    except EndpointError as error:
        print(f"\n{error}\nRun the same command to resume.", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
