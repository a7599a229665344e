"""Freezes the surface of a commit, and has the commit's binary write a fixture."""

import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from compatibility.check import PARTS, Candidate, Check
from compatibility.fixture.writing import write_fixture
from compatibility.program import check_format, compile_program, find_libraries
from compatibility.protocols.script import run_protocols
from compatibility.release import CHART, RELEASES, ROOT, Release
from compatibility.report import GateError, Report
from compatibility.session.recorder import Observations
from compatibility.session.script import OMITTED_COMMANDS, run_session
from compatibility.surface.chart import read_chart
from compatibility.surface.commands import CommandLine, leaf_commands, read_commands
from compatibility.surface.facts import Facts
from compatibility.surface.protos import kms_methods, read_protos
from compatibility.surface.settings import read_reference
from lib.harness import processes
from lib.harness.waiting import HarnessError

NAME_LENGTH = 8
# These parts come before the fixture, which takes minutes to write.
QUICK_PARTS = {"protos", "commands", "settings", "chart"}


def add_release(revision: str, examples: Sequence[Path], folder: Path, report: Report) -> str:
    """Returns the release's name. The release is added only if its own binary passes the check."""
    try:
        commit = _capture("git", "rev-parse", "--verify", "-q", "--end-of-options", f"{revision}^{{commit}}").strip()
    except HarnessError:
        raise GateError(f"this clone has no commit {revision}") from None
    release = Release(folder / "staged" / commit[:NAME_LENGTH])
    if (RELEASES / release.name).exists():
        raise GateError(f"{RELEASES / release.name} exists, and a release never changes")
    for example in examples:
        if example.suffix not in (".rs", ".yaml") or not example.is_file():
            raise GateError(f"{example} is neither a Rust program (.rs) nor a values file (.yaml)")
    candidate = prepare_candidate(commit, folder)
    freeze_examples(candidate, examples, release, folder, report)
    if not report.breaks:
        freeze_surface(candidate, commit, release, folder, report)
    (folder / "check").mkdir()
    check = Check(candidate, [release], folder / "check", report)
    if not report.breaks:
        check.run(QUICK_PARTS)
    if report.breaks:
        return release.name
    release.write_note(commit)
    write_fixture(candidate.binary, commit, folder / "fixture", release.fixture)
    check.run(PARTS.keys() - QUICK_PARTS)
    if not report.breaks:
        shutil.copytree(release.folder, RELEASES / release.name)
    return release.name


def prepare_candidate(commit: str, folder: Path) -> Candidate:
    """Builds the commit, and copies its protos and its chart into `folder`."""
    given = os.environ.get("CONCLAVE_RELEASED_BIN")
    binary = ROOT / (given or _capture("scripts/compatibility/build-release", commit).strip())
    if not binary.is_file():
        raise GateError(f"{binary} does not exist; correct or unset CONCLAVE_RELEASED_BIN")
    for name in _capture("git", "ls-tree", "-r", "--name-only", commit, "proto", CHART).splitlines():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(_capture("git", "show", f"{commit}:{name}"))
    return Candidate(binary, folder / "proto", folder / CHART, [binary.parent / "build"])


def freeze_examples(
    candidate: Candidate, examples: Sequence[Path], release: Release, folder: Path, report: Report
) -> None:
    """A program must be free of warnings now, because nobody may correct it later."""
    release.examples.mkdir(parents=True)
    for example in examples:
        shutil.copy(example, release.examples)
    for source in release.list_examples(".rs"):
        errors = compile_program(source, find_libraries(candidate.libraries), folder / source.stem, is_strict=True)
        report.add("program", errors + check_format(source))


def freeze_surface(candidate: Candidate, commit: str, release: Release, folder: Path, report: Report) -> None:
    protos = read_protos(candidate.protos)
    command_line = CommandLine(lambda words: processes.run([candidate.binary, *words], folder))
    commands = read_commands(command_line)
    seen = run_session(candidate.binary, folder / "session", kms_methods(protos), report)
    report.add("session", _find_gaps(commands, command_line.ask("conclave").stdout, seen))
    for part, facts in [
        ("protos", protos),
        ("commands", commands),
        ("settings", read_reference(_capture("git", "show", f"{commit}:docs/conclave.toml"))),
        ("chart", read_chart(candidate.chart)),
        ("json", seen.json),
        ("exit-codes", seen.exit_codes),
        ("http", seen.http),
        ("metrics", seen.metrics),
        ("protocols", run_protocols(candidate.binary, folder / "protocols", report)),
    ]:
        release.write(part, facts)
    shutil.copy(candidate.chart / "values.yaml", release.chart_defaults)


def _find_gaps(commands: Facts, help_text: str, seen: Observations) -> list[str]:
    """The commands and the documented exit codes that the session does not show."""
    gaps = [
        f"`conclave {command}` needs a step in scripts/compatibility/session/, or a reason in OMITTED_COMMANDS"
        for command in leaf_commands(commands)
        if command not in seen.commands and command not in OMITTED_COMMANDS
    ]
    documented = re.findall(r"^ +(\d+) ", help_text.partition("Exit codes:")[2], re.MULTILINE)
    if not documented:
        gaps.append("`conclave --help` lists no exit codes")
    return gaps + [f"no step provokes exit code {code}" for code in documented if code not in seen.exit_codes.values()]


def _capture(*argv: str) -> str:
    """The output of a tool of the repository. A build may take long, so no deadline applies."""
    finished = subprocess.run(argv, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if finished.returncode != 0:
        raise GateError(f"`{' '.join(argv)}` failed with exit code {finished.returncode}")
    return finished.stdout
