"""Mutate the conditions, bounds and list members that a range of commits has added, and print the survivors.

Fix a survivor by adding a test, or by deleting a condition that is not needed. The working tree is never changed.
Results are saved in build/mutants.tsv. The exit status is 1 if a mutant survives.
"""

# ruff: noqa: T201 -- a command that prints its results

from __future__ import annotations

import argparse
import hashlib
import signal
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import groupby
from pathlib import Path
from queue import SimpleQueue
from tempfile import TemporaryDirectory

from tools.mutants import workspace
from tools.mutants.finding import Mutant
from tools.mutants.runner import CannotCollect, Runner
from tools.mutants.trials import Trials, Verdict

_RESULTS = Path("build/mutants.tsv")
_QUICK = ["tests", "-m", "not medium and not slow"]


def _make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="make mutants", description=__doc__)
    add = parser.add_argument
    add("range", nargs="?", default="main", help="A..B, or A for all changes since A, even uncommitted (default: main)")
    add("--sample", type=int, default=100, metavar="N", help="try at most this many mutants (default: 100)")
    add("--seed", type=int, default=0, help="draw another sample")
    add("--paths", nargs="+", default=workspace.SOURCES, metavar="PATH", help="mutate only these files or folders")
    add("--tests", nargs="+", metavar="TEST", help="the tests to use (default: the changed ones, then the quick ones)")
    add("--seconds", type=float, default=10, help="start no more tests on a mutant after this time (default: 10)")
    add("--jobs", type=int, default=1, metavar="N", help="run this many processes (default: 1)")
    add("--again", action="store_true", help="try only the survivors of the last run")
    add("--list", action="store_true", help="print the sample without running any test")
    return parser


def draw_sample(mutants: Sequence[Mutant], count: int, seed: int) -> list[Mutant]:
    """Return a random sample. Edits elsewhere in the code do not change which mutants are drawn."""
    shuffled = sorted(mutants, key=lambda mutant: hashlib.sha256(f"{seed} {mutant.key}".encode()).digest())
    return sorted(shuffled[:count], key=lambda mutant: (mutant.path, mutant.line))


def _list_stages(root: Path, options: argparse.Namespace) -> list[list[str]]:
    """Return pytest's arguments for each stage. A stage runs only if some mutants have survived the previous one."""
    if options.tests:
        return [options.tests]
    changed = workspace.list_changed_files(root, *workspace.parse_range(root, options.range), ["tests"])
    files = [name for name in changed if Path(name).name.startswith("test_") and (root / name).exists()]
    return [[*files, "-m", "not slow"], _QUICK] if files else [_QUICK]


def _run_stage(
    root: Path, mutants: Sequence[Mutant], arguments: Sequence[str], options: argparse.Namespace
) -> dict[Mutant, tuple[Verdict, str]]:
    """Try the mutants with the tests that pytest's arguments select."""
    with ExitStack() as stack:
        copy = Path(stack.enter_context(TemporaryDirectory(prefix="mut", ignore_cleanup_errors=True))) / "tree"
        workspace.copy_tree(root, copy, mutants)
        runners = [stack.enter_context(closing(Runner(copy, arguments, len(mutants)))) for _ in range(options.jobs)]
        trials = Trials(copy, mutants, runners[0].reached, options.seconds)
        idle: SimpleQueue[Runner] = SimpleQueue()
        for runner in runners:
            idle.put(runner)

        def judge(number: int) -> tuple[Verdict, str]:
            runner = idle.get()
            try:
                verdict, test = trials.judge(runner, number)
            finally:
                idle.put(runner)
            _report(f"{number + 1}/{len(mutants)} {verdict.value}: {mutants[number]}")
            return verdict, test

        # With one job, stay in the main thread, where Ctrl-C interrupts the running trial at once.
        run_all = stack.enter_context(ThreadPoolExecutor(options.jobs)).map if options.jobs > 1 else map
        _report(f"Running {len(runners[0].tests)} tests, to find those that reach {len(mutants)} mutants.")
        files = [list(tests) for _, tests in groupby(runners[0].tests, lambda test: test.partition("::")[0])]
        shares = [[test for file in files[job :: options.jobs] for test in file] for job in range(options.jobs)]
        list(run_all(trials.survey, runners, shares))
        if trials.failing:
            _report(f"{len(trials.failing)} tests fail without a mutant and are left out, such as {trials.failing[0]}")
        return dict(zip(mutants, run_all(judge, range(len(mutants))), strict=True))


def _choose_mutants(root: Path, options: argparse.Namespace) -> list[Mutant]:
    if options.again:
        rows = [line.split("\t") for line in _RESULTS.read_text("utf-8").splitlines()]
        return workspace.find_mutants(root, {row[2] for row in rows if row[0] != Verdict.CAUGHT.value}, options.paths)

    mutants = workspace.find_new_mutants(root, *workspace.parse_range(root, options.range), options.paths)
    _report(f"The changes have {len(mutants)} mutants.")
    return draw_sample(mutants, options.sample, options.seed)


def _try_mutants(root: Path, mutants: Sequence[Mutant], options: argparse.Namespace) -> int:
    results = dict.fromkeys(mutants, (Verdict.UNREACHED, ""))
    for arguments in _list_stages(root, options):
        if alive := [mutant for mutant, (verdict, _) in results.items() if verdict is not Verdict.CAUGHT]:
            found = _run_stage(root, alive, arguments, options)
            results |= {mutant: result for mutant, result in found.items() if result[0] is not Verdict.UNREACHED}
            _save(results)

    survivors = {mutant: verdict for mutant, (verdict, _) in results.items() if verdict is not Verdict.CAUGHT}
    for mutant, verdict in survivors.items():
        print(f"{mutant} [{verdict.value}]")
    print(f"The tests caught {len(results) - len(survivors)} of {len(results)} mutants.")
    return int(bool(survivors))


def _save(results: dict[Mutant, tuple[Verdict, str]]) -> None:
    rows = [(verdict.value, f"{each.path}:{each.line}", each.key, test) for each, (verdict, test) in results.items()]
    _RESULTS.parent.mkdir(exist_ok=True)
    _RESULTS.write_text("".join("\t".join(row) + "\n" for row in rows), "utf-8")


_report = partial(print, file=sys.stderr, flush=True)


def main() -> int:
    """Run the command on the repository in the current folder."""
    parser = _make_parser()
    options = parser.parse_args()
    if min(options.sample, options.jobs) < 1:
        parser.error("--sample and --jobs must be at least 1")
    if missing := [
        path for path in options.paths if options.paths is not workspace.SOURCES and not Path(path).exists()
    ]:
        parser.error(f"--paths names a file that does not exist: {missing[0]}")

    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped and the copy is removed
    try:
        mutants = _choose_mutants(Path.cwd(), options)
        if options.list:
            sys.stdout.writelines(f"{mutant}\n" for mutant in mutants)
            return 0
        return _try_mutants(Path.cwd(), mutants, options)
    except subprocess.CalledProcessError as error:
        parser.error(f"git cannot read the range {options.range}: {error.stderr.decode().strip()}")
    except FileNotFoundError as error:
        parser.error(str(error))
    except CannotCollect as error:
        parser.exit(2, f"pytest cannot collect the tests:\n{error}")


if __name__ == "__main__":
    sys.exit(main())
