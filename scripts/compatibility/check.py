"""Checks a binary, the protos, the chart and the public crates against releases."""

from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from compatibility.fixture.opening import open_fixture
from compatibility.program import compile_program, find_libraries, run_program
from compatibility.protocols.script import run_protocols
from compatibility.release import Release
from compatibility.report import Report
from compatibility.session.script import PROVEN_VARIABLES, run_session
from compatibility.surface.chart import check_values, compare_chart, read_chart
from compatibility.surface.commands import CommandLine, compare_commands
from compatibility.surface.facts import compare_facts
from compatibility.surface.json_shapes import compare_shapes
from compatibility.surface.protos import compare_protos, kms_methods, read_protos
from compatibility.surface.settings import SettingsChecker
from lib.harness import processes
from lib.harness.dev import start_dev


@dataclass(frozen=True)
class Candidate:
    """What the gate compares with the releases."""

    binary: Path
    protos: Path
    chart: Path
    # See `find_libraries`.
    libraries: Sequence[Path]


@dataclass(frozen=True)
class Check:
    """Each part observes the candidate once, for all releases. A release has no facts for a part that is newer."""

    candidate: Candidate
    releases: Sequence[Release]
    folder: Path
    report: Report
    # The releases whose fixtures stay closed.
    omitted_fixtures: Collection[str] = ()

    def run(self, parts: Collection[str]) -> None:
        """The parts often wait for nodes, so they run side by side."""
        with ThreadPoolExecutor(len(LANES)) as pool:
            for lane in LANES:
                pool.submit(self._run_lane, [part for part in lane if part in parts])

    def _run_lane(self, parts: Sequence[str]) -> None:
        for part in parts:
            with self.report.guard(part):
                PARTS[part](self)

    def _check_protos(self) -> None:
        current = read_protos(self.candidate.protos)
        for release in self.releases:
            self.report.add(f"{release.name} protos", compare_protos(release.read("protos"), current))

    def _check_commands(self) -> None:
        command_line = CommandLine(lambda words: processes.run([self.candidate.binary, *words], self.folder))
        for release in self.releases:
            breaks = compare_commands(release.read("commands"), command_line, PROVEN_VARIABLES)
            self.report.add(f"{release.name} commands", breaks)

    def _check_settings(self) -> None:
        with ExitStack() as stack:
            checker = SettingsChecker(stack, self.candidate.binary, self.folder / "settings")
            for release in self.releases:
                self.report.add(f"{release.name} settings", checker.compare(release.read("settings")))

    def _check_chart(self) -> None:
        chart = self.candidate.chart
        for release in self._releases_with("chart"):
            breaks = compare_chart(release.read("chart"), read_chart(chart))
            breaks += check_values(chart, release.chart_defaults, release.list_examples(".yaml"))
            self.report.add(f"{release.name} chart", breaks)

    def _check_session(self) -> None:
        operations = sorted({method for release in self.releases for method in kms_methods(release.read("protos"))})
        seen = run_session(self.candidate.binary, self.folder / "session", operations, self.report)
        for release in self.releases:
            self.report.add(f"{release.name} json", compare_shapes(release.read("json"), seen.json))
            for part, facts in [("exit-codes", seen.exit_codes), ("http", seen.http), ("metrics", seen.metrics)]:
                self.report.add(f"{release.name} {part}", compare_facts(release.read(part), facts))

    def _check_protocols(self) -> None:
        seen = run_protocols(self.candidate.binary, self.folder / "protocols", self.report)
        for release in self._releases_with("protocols"):
            self.report.add(f"{release.name} protocols", compare_shapes(release.read("protocols"), seen))

    def _check_programs(self) -> None:
        libraries = find_libraries(self.candidate.libraries)
        for release in self.releases:
            for source in release.list_examples(".rs"):
                part = f"{release.name} program"
                name = f"{release.name}-{source.stem}"
                errors = compile_program(source, libraries, self.folder / name)
                self.report.add(part, errors)
                if errors:
                    continue
                with self.report.guard(part), ExitStack() as stack:
                    client, _ = start_dev(stack, self.candidate.binary, self.folder / f"{name}-dev", "--nodes 1", "")
                    self.report.add(part, run_program(self.folder / name, client))

    def _check_fixtures(self) -> None:
        for release in self.releases:
            if release.name in self.omitted_fixtures:
                continue
            part = f"{release.name} fixture"
            with self.report.guard(part):
                open_fixture(self.candidate.binary, release.fixture, self.folder / release.name, part, self.report)

    def _releases_with(self, part: str) -> list[Release]:
        return [release for release in self.releases if release.has(part)]


PARTS: dict[str, Callable[[Check], None]] = {
    "protos": Check._check_protos,
    "commands": Check._check_commands,
    "settings": Check._check_settings,
    "chart": Check._check_chart,
    "session": Check._check_session,
    "protocols": Check._check_protocols,
    "program": Check._check_programs,
    "fixture": Check._check_fixtures,
}
# The parts of a lane run one after the other, which bounds the load on the clusters of the other lanes.
LANES = [["session"], ["fixture"], ["protos", "commands", "settings", "chart"], ["protocols", "program"]]
