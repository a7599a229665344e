"""One shard of the mutation tests; see `run`."""

import argparse
import hashlib
import json
import os
import re
import sys
import threading
import time
import tomllib
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from mutation.build import HERE, Builder, Program
from mutation.mutants import CRATES, Mutant, list_mutants
from mutation.trials import Test, list_tests

ROOT = HERE.parents[1]
FOLDER = Path(os.environ["CARGO_TARGET_DIR"]) / "mutation"
COPY = FOLDER / "sources"
QUICK_SECONDS_MAX = 0.25
VERDICTS = ["unviable", "caught", "survived", "not run"]


class Journal:
    """Entries by name, of which the last counts. Each is written at once, so that any interruption loses little."""

    def __init__(self, path: Path) -> None:
        self.path, self.lock = path, threading.Lock()
        lines = path.read_text().split("\n")[:-1] if path.exists() else []
        self.entries: dict[str, dict[str, Any]] = dict(map(json.loads, lines))

    def get(self, name: str, digest: str) -> dict[str, Any]:
        entry = self.entries.get(name, {})
        return entry if entry.get("digest") == digest else {}

    def put(self, name: str, digest: str, **entry: object) -> None:
        with self.lock, self.path.open("a") as file:
            self.entries[name] = {"digest": digest, **entry}
            file.write(json.dumps([name, self.entries[name]]) + "\n")


class Shard:
    def __init__(self, mutants: list[Mutant], minutes: float, is_quick: bool) -> None:
        self.deadline = time.monotonic() + 60 * minutes
        self.is_quick = is_quick
        self.results = Journal(FOLDER / "results.jsonl")
        self.builder = Builder(ROOT, COPY, mutants)
        # The tests that have caught mutants of a file are likely to catch the next one.
        self.catches: dict[str, Counter[str]] = defaultdict(Counter)
        self.unfinished: set[Mutant] = set()
        self.unviable = {it for it in mutants if self.read(it).get("verdict") == "unviable"}
        self.tests = self.measure(self.build())
        self.test_ids = {test.id for test in self.tests}

    def read(self, mutant: Mutant) -> dict[str, Any]:
        return self.results.get(mutant.name, mutant.digest)

    def build(self, constant: Mutant | None = None) -> list[Program]:
        known = set(self.unviable)
        programs = self.builder.build(self.unviable, constant)
        for mutant in self.unviable - known:
            self.results.put(mutant.name, mutant.digest, verdict="unviable")
        return programs

    def measure(self, programs: list[Program]) -> list[Test]:
        measured = Journal(FOLDER / "tests.jsonl")
        digest = hashlib.sha256(" ".join(it.digest for it in self.builder.numbers).encode()).hexdigest()[:16]

        def measure(test: Test) -> None:
            if known := measured.get(test.id, digest):
                test.seconds, test.functions = known["seconds"], set(known["functions"])
            else:
                test.measure(COPY)
                measured.put(test.id, digest, seconds=test.seconds, functions=sorted(test.functions))

        tests = [test for program in programs for test in list_tests(ROOT, program)]
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            list(pool.map(measure, tests))
        return tests

    def select_tests(self, mutant: Mutant) -> list[Test]:
        """The tests that reach the mutant and have not met it yet, the most promising first."""
        result = self.read(mutant)
        if result.get("verdict") == "unviable" or result.get("by") in self.test_ids:
            return []
        if mutant.function:
            reached = {self.builder.functions[mutant.function]}
        else:
            reached = {number for it, number in self.builder.functions.items() if it.file == mutant.file}
        passed, catches = set(result.get("passed", [])), self.catches[mutant.file]
        tests = [it for it in self.tests if it.functions & reached and it.id not in passed]
        tests = [it for it in tests if it.seconds <= QUICK_SECONDS_MAX or not self.is_quick]

        def cost(test: Test) -> float:
            is_own = test.program.crate == mutant.crate
            return test.seconds / (1 + 50 * catches[test.id]) / (4 if is_own else 1)

        return sorted(tests, key=cost)

    def run(self, mutant: Mutant) -> None:
        tests = self.select_tests(mutant)
        result = self.read(mutant)
        if not tests and result and result.get("by") in self.test_ids | {None}:
            return
        if not mutant.function and time.monotonic() < self.deadline and not self.build(mutant):
            return
        passed = list(result.get("passed", []))
        for test in tests:
            if time.monotonic() + test.seconds > self.deadline:
                self.unfinished.add(mutant)
                break
            if test.catches(COPY, self.builder.numbers.get(mutant, 0)):
                self.catches[mutant.file][test.id] += 1
                self.results.put(mutant.name, mutant.digest, verdict="caught", by=test.id)
                return
            passed.append(test.id)
        verdict = "not run" if mutant in self.unfinished else "survived"
        self.results.put(mutant.name, mutant.digest, verdict=verdict, passed=passed)


def report(mutants: list[Mutant], verdicts: dict[Mutant, str], is_whole: bool) -> int:
    """Returns the exit code."""
    reasons = tomllib.loads((HERE / "survivors.toml").read_text())["survivors"]
    explained = {name for reason in reasons for name in reason["mutants"]}
    survivors = [mutant for mutant in mutants if verdicts[mutant] == "survived"]
    complaints = [f"survived, line {it.line}: {it.name}" for it in survivors if it.name not in explained]
    if is_whole:
        possible = {it.name for it in mutants if verdicts[it] in ("survived", "not run")}
        complaints += [f"survivors.toml needs no reason for {name}" for name in sorted(explained - possible)]
    print(*complaints, sep="\n")
    print(f"{'crate':8}", *(f"{verdict:>9}" for verdict in VERDICTS))
    for crate in CRATES:
        counts = Counter(verdicts[mutant] for mutant in mutants if mutant.crate == crate)
        print(f"{crate:8}", *(f"{counts[verdict]:9}" for verdict in VERDICTS))
    if "not run" in verdicts.values():
        print("The time is over. Run the same command again.")
        return 3
    return 1 if complaints else 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/mutation/run")
    parser.add_argument("--minutes", type=float, default=30, help="the length of the shard")
    parser.add_argument("--quick", action="store_true", help="leave out the slow tests")
    parser.add_argument("--only", default="", metavar="PATTERN", help="only the mutants whose names match")
    arguments = parser.parse_args()
    FOLDER.mkdir(parents=True, exist_ok=True)
    mutants = list_mutants(ROOT)
    shard = Shard(mutants, arguments.minutes, arguments.quick)
    chosen = [mutant for mutant in mutants if re.search(arguments.only, mutant.name)]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        list(pool.map(shard.run, (mutant for mutant in chosen if mutant.function)))
    for mutant in chosen:
        if not mutant.function:
            shard.run(mutant)
    verdicts = {mutant: shard.read(mutant)["verdict"] for mutant in chosen}
    return report(chosen, verdicts, not arguments.only and not arguments.quick)


sys.exit(main())
