"""Compiles a release's Rust program against libraries that Cargo has already built, and runs it against a cluster."""

import json
import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from compatibility.release import ROOT
from compatibility.report import GateError
from lib.harness import processes
from lib.harness.client import Client
from lib.harness.processes import Outcome

# The path of each crate's rlib.
Libraries = dict[str, Path]

PUBLIC_CRATES = ["conclave_client", "conclave_envelope", "conclave_proto"]
# The signatures of the public crates have types of the first two, and the client needs a runtime.
CRATES = [*PUBLIC_CRATES, "conclave_crypto", "conclave_pki", "tokio"]
# The edition in which the programs of all releases are written.
EDITION = "2024"


def find_libraries(paths: Sequence[Path]) -> Libraries:
    """A path is a folder of rlibs, or a file with the JSON messages of a Cargo build. The first path with a crate wins."""
    libraries: Libraries = {}
    for path in paths:
        files = list(path.rglob("*.rlib") if path.is_dir() else _read_artifacts(path))
        if not files:
            raise GateError(f"{path} has no library")
        for crate in set(CRATES) - libraries.keys():
            found = {file for file in files if re.fullmatch(rf"lib{crate}(-\w+)?\.rlib", file.name)}
            if len(found) > 1:
                raise GateError(f"{path} has several builds of the crate {crate}")
            if found:
                libraries[crate] = found.pop()
    if missing := sorted(set(CRATES) - libraries.keys()):
        raise GateError(f"no build of {', '.join(missing)} is in {os.pathsep.join(map(str, paths))}")
    return libraries


def compile_program(source: Path, libraries: Libraries, out: Path, is_strict: bool = False) -> list[str]:
    """Returns the compiler's errors. Only a strict build has lints, because a frozen program cannot follow new ones."""
    folders = {folder for file in libraries.values() for folder in _find_dependency_folders(file)}
    argv = [
        *(["clippy-driver", "-Dwarnings"] if is_strict else ["rustc", "--cap-lints=allow"]),
        f"--edition={EDITION}",
        "--crate-name=program",
        "--error-format=short",
        "-Cstrip=debuginfo",
        *(f"-Ldependency={folder}" for folder in sorted(folders)),
        *(f"--extern={crate}={file}" for crate, file in libraries.items()),
        f"-o{out}",
        str(source),
    ]
    return _list_errors(processes.run(argv, ROOT), source)


def check_format(source: Path) -> list[str]:
    outcome = processes.run(["rustfmt", "--check", f"--config-path={ROOT}", source], ROOT)
    return [f"rustfmt would change {source.name}"] if outcome.code != 0 else []


def run_program(program: Path, client: Client) -> list[str]:
    outcome = processes.run([program], client.cwd, client.env)
    return [f"the program fails with {outcome}"] if outcome.code != 0 else []


def _find_dependency_folders(library: Path) -> set[Path]:
    """Cargo writes each library to `build/PACKAGE/HASH/out`, and links that of a workspace member beside `build`."""
    build = library.parents[3] if library.match("build/*/*/out/*") else library.parent / "build"
    return {library.parent, *(file.parent for file in build.glob("*/*/out/lib*"))}


def _read_artifacts(messages: Path) -> Iterable[Path]:
    for line in messages.read_text().splitlines():
        yield from map(Path, json.loads(line).get("filenames", []))


def _list_errors(outcome: Outcome, source: Path) -> list[str]:
    if outcome.code == 0:
        return []
    located = [line.removeprefix(f"{source.parent}/") for line in outcome.stderr.splitlines() if ": error" in line]
    return [f"no longer compiles: {error[:300]}" for error in located or [str(outcome)]]
