"""The closing lines of a run."""

import re
from collections import Counter
from collections.abc import Sequence

from runner import subjects
from runner.check import Check
from runner.results import SKIP_MARK, Results, State
from runner.run import Run


def print_summary(run: Run, seconds: float, status: int) -> None:
    """The time and the verdict of each check of a run that took `seconds`."""
    print("\n== minutes and seconds of each step, on the clock and on the processor ==")
    processor_seconds = 0
    notes = []
    for check in run.checks:
        state = run.states[check.name]
        if state is State.NOT_RUN:
            print(f"{'':16}{state:11} {check.name}")
            continue
        result = run.results.read(check)
        name = check.name
        if result.seed != subjects.NONE:
            name += f", seeds {describe_seeds(check, run.results)}"
        if check in run.resumed:
            name += ", in an earlier run"
            seconds += result.seconds
        processor_seconds += result.processor_seconds
        print(f"{format_time(result.seconds)}  {format_time(result.processor_seconds)}  {state:11} {name}")
        notes += list_notes(check, run.results)
        if run.results.state(check) is State.OUTDATED:
            notes.append(f"{SKIP_MARK}{check.name}: the sources or the binary have changed since it started.")
    verdict = State.FAILED if status else State.PASSED
    print(f"{format_time(seconds)}  {format_time(processor_seconds)}  {verdict:11} in total", *notes, sep="\n")


def print_table(checks: Sequence[Check], results: Results) -> bool:
    """Prints the results as Markdown. Returns whether all checks have passed with the present binary."""
    row = "| {:30} | {:11} | {:>7} | {:16} | {:12} | {} |".format
    print("", row("part", "result", "minutes", "commit", "binary", "seeds"), "|---|---|---:|---|---|---|", sep="\n")
    states: Counter[State] = Counter()
    for check in checks:
        result = results.read(check)
        state = results.state(check)
        states[state] += 1
        seeds = describe_seeds(check, results)
        print(row(check.name, state, format_time(result.seconds), result.commit, result.digest, seeds))
    counts = ", ".join(f"{states[state]} {state}" for state in State if states[state])
    total = format_time(sum(results.read(check).seconds for check in checks)).strip()
    print(f"\n{counts}. The times of the parts add up to {total} minutes.")
    print(f"The SHA-256 of the binary begins with {subjects.digest(results.binary)}. The logs are in {results.folder}.")
    for check in checks:
        for note in list_notes(check, results):
            print(note)
    return states[State.PASSED] == len(checks)


def list_notes(check: Check, results: Results) -> list[str]:
    """A check that passes must not hide a skipped part, and a repetition must not hide a flaky check."""
    notes = results.skips(check)
    if results.read(check).verdict is State.PASSED:
        for attempt in results.earlier_attempts(check):
            event = "failed" if attempt.verdict.is_failure else "was interrupted"
            seed = "" if attempt.seed == subjects.NONE else f", from seed {attempt.seed}"
            notes.append(f"{event} before, after {attempt.seconds} s, at commit {attempt.commit}{seed}.")
    return [f"{SKIP_MARK}{check.name}: {note}" for note in notes]


def describe_seeds(check: Check, results: Results) -> str:
    """The first seed, and the last one that every search of the check has reached, if they name it."""
    first = results.read(check).seed
    if first == subjects.NONE:
        return first
    lasts = re.findall(rf"searched the seeds {first} to (\d+)", results.log(check).read_text(errors="replace"))
    return f"{first} to {min(map(int, lasts))}" if lasts else f"from {first}"


def format_time(seconds: float) -> str:
    return f"{int(seconds) // 60:3}:{int(seconds) % 60:02}"
