"""Checks a binary and the protos against releases."""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compatibility.fixture.opening import open_fixture
from compatibility.harness import processes
from compatibility.release import Release
from compatibility.report import Report
from compatibility.session.script import PROVEN_VARIABLES, run_session
from compatibility.surface.commands import CommandLine, compare_commands
from compatibility.surface.facts import compare_facts
from compatibility.surface.json_shapes import compare_shapes
from compatibility.surface.protos import compare_protos, kms_methods, read_protos
from compatibility.surface.settings import SettingsChecker


def check_releases(binary: Path, protos: Path, releases: Sequence[Release], folder: Path, report: Report) -> None:
    """The session and the fixtures often wait for nodes, so they run side by side."""
    with ThreadPoolExecutor() as pool:
        pool.submit(_check_fixtures, binary, releases, folder, report)
        pool.submit(_check_declarations, binary, protos, releases, folder, report)
        with report.guard("session"):
            _check_session(binary, releases, folder, report)


def _check_declarations(binary: Path, protos: Path, releases: Sequence[Release], folder: Path, report: Report) -> None:
    with report.guard("protos"):
        current = read_protos(protos)
        for release in releases:
            report.add(f"{release.name} protos", compare_protos(release.read("protos"), current))
    with report.guard("commands"):
        command_line = CommandLine(lambda words: processes.run([binary, *words], folder))
        for release in releases:
            breaks = compare_commands(release.read("commands"), command_line, PROVEN_VARIABLES)
            report.add(f"{release.name} commands", breaks)
    with report.guard("settings"):
        checker = SettingsChecker(binary, folder / "settings")
        for release in releases:
            report.add(f"{release.name} settings", checker.compare(release.read("settings")))


def _check_session(binary: Path, releases: Sequence[Release], folder: Path, report: Report) -> None:
    operations = sorted({method for release in releases for method in kms_methods(release.read("protos"))})
    seen = run_session(binary, folder / "session", operations, report)
    for release in releases:
        report.add(f"{release.name} json", compare_shapes(release.read("json"), seen.json))
        for part, facts in [("exit-codes", seen.exit_codes), ("http", seen.http), ("metrics", seen.metrics)]:
            report.add(f"{release.name} {part}", compare_facts(release.read(part), facts))


def _check_fixtures(binary: Path, releases: Sequence[Release], folder: Path, report: Report) -> None:
    for release in releases:
        part = f"{release.name} fixture"
        with report.guard(part):
            open_fixture(binary, release.fixture, folder / release.name, part, report)
