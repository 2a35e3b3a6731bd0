"""The events of one measurement, and the right answer to each task."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, starmap, zip_longest
from pathlib import Path

from bench.events.traces import RESULT, Json, Run, choose_rare_word, list_scans, make_runs

ALL_OF_A_TYPE, COUNT = "all of a type", "count by type"
SUM = "sum of tokens by type"
SESSIONS, PAGES = "100 sessions", "50 pages of 50"
FEED_PAGES, CHANGES = "50 feed pages of 100", "10,000 events from `changes`"
APPEND, APPEND_RUNS = "100 single appends", "20 runs, one batch each"
SHELL_REPLAY = "`audit replay` of one user"
STREAM, REPLAYS = "20 runs, published event by event", "replays of 20 users"
WRITES = (APPEND, APPEND_RUNS, STREAM)
FOLLOWED, PAGE_COUNT = 10_000, 50
Answer = Counter[str] | int
"""The expected span ids or counts by type. For a task that may return any events, this is just their number."""


class Workload:
    """A folder with the input, which all measuring processes share."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        choices = json.loads((folder / "choices.json").read_bytes())
        self.scans = list_scans(choices["trace_id"], choices["word"])
        self.sessions: list[tuple[str, str]] = [(user, name) for user, name in choices["sessions"]]
        self.replayed_users = sorted({user for user, _ in self.sessions})[:20]

    @classmethod
    def create(cls, folder: Path, traces: Sequence[Sequence[Json]], events: int) -> Workload:
        """Write the input into a folder."""
        runs = list(make_runs(traces, events))
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / "runs.jsonl").open("w", encoding="utf-8") as lines:
            lines.writelines(json.dumps(run) + "\n" for run in runs)
        sessions = [run[:2] for run in runs[:: max(1, len(runs) // 100)][:100]]
        trace_id = runs[len(runs) // 2].events[0]["body"]["trace_id"]
        choices = {"trace_id": trace_id, "word": choose_rare_word(traces), "sessions": sessions}
        (folder / "choices.json").write_text(json.dumps(choices), "utf-8")
        return cls(folder)

    def read_runs(self) -> Iterator[Run]:
        """Yield the runs that fill a store."""
        with (self.folder / "runs.jsonl").open(encoding="utf-8") as lines:
            yield from starmap(Run, map(json.loads, lines))

    def list_appends(self) -> dict[str, list[Run]]:
        """Return the calls of each task that writes. The stream alternates between its sessions."""
        runs = list(islice(self.read_runs(), 20))
        singles = [run._replace(events=[event]) for run in runs for event in run.events][:100]
        turns = zip_longest(*([run._replace(events=[event]) for event in run.events] for run in runs))
        return {APPEND: singles, APPEND_RUNS: runs, STREAM: [call for turn in turns for call in turn if call]}

    def list_answers(self) -> dict[str, Answer]:
        """Return the expected answer to each task.

        The feed's pages are not checked, because they also contain facts other than events.
        """
        runs = list(self.read_runs())
        events = [event for run in runs for event in run.events]
        answers: dict[str, Answer] = {
            name: count_spans(event["body"] for event in events if scan.holds(event["body"]))
            for name, scan in self.scans.items()
        }
        return answers | {
            ALL_OF_A_TYPE: count_spans(event["body"] for event in events if event["type"] == RESULT),
            COUNT: Counter(event["type"] for event in events),
            SUM: _sum_tokens(events),
            SESSIONS: count_spans(event["body"] for run in runs if run[:2] in self.sessions for event in run.events),
            REPLAYS: count_spans(
                event["body"] for run in runs if run.user in self.replayed_users for event in run.events
            ),
            SHELL_REPLAY: sum(len(run.events) for run in runs if run.user == self.replayed_users[0]),
            PAGES: min(len(events), PAGE_COUNT * 50),
            CHANGES: min(len(events), FOLLOWED),
            **{task: sum(len(run.events) for run in calls) for task, calls in self.list_appends().items()},
        }


def _sum_tokens(events: Iterable[Json]) -> Counter[str]:
    tokens = Counter[str]()
    for event in events:
        tokens[event["type"]] += event["body"]["usage"]["input_tokens"]
    return tokens


def count_spans(bodies: Iterable[Json]) -> Counter[str]:
    """Identify events by their span ids, which are the same in every store."""
    return Counter(body["span_id"] for body in bodies)
