"""Builds all mutants into one set of test programs, in a copy of the sources.

A build for each mutant would take a day. So each function gets one copy of its body for each mutant, and the variable
MUTANT chooses among them (switch.rs). Only a mutant of a constant needs its own build.
"""

import json
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from mutation.mutants import CRATES, Function, Mutant

HERE = Path(__file__).parent
# The bytes of each mutant's copy of a body, by file.
Places = dict[str, list[tuple[range, Mutant]]]


@dataclass(frozen=True)
class Program:
    crate: str
    name: str
    path: str


class Builder:
    def __init__(self, root: Path, copy: Path, mutants: list[Mutant]) -> None:
        self.root, self.copy = root, copy
        self.numbers = {mutant: number for number, mutant in enumerate(mutants, 1) if mutant.function}
        functions = dict.fromkeys(mutant.function for mutant in mutants if mutant.function)
        self.functions = {function: number for number, function in enumerate(functions)}

    def build(self, unviable: set[Mutant], constant: Mutant | None = None) -> list[Program]:
        """Adds the mutants that do not compile to `unviable`."""
        while True:
            changed, places = self.weave(unviable, constant)
            self.write(changed)
            programs, errors = self.compile()
            if not errors:
                return programs
            culprits = {mutant for error in errors for mutant in find_culprits(error, places)}
            if constant:
                unviable.add(constant)
                return []
            if not culprits:
                sys.exit("".join(error["rendered"] for error in errors))
            unviable |= culprits

    def weave(self, unviable: set[Mutant], constant: Mutant | None) -> tuple[dict[str, str], Places]:
        by_file: dict[str, dict[Function, list[Mutant]]] = defaultdict(lambda: defaultdict(list))
        for mutant in self.numbers:
            if mutant.function and mutant not in unviable:
                by_file[mutant.file][mutant.function].append(mutant)
        changed: dict[str, str] = {}
        places: Places = {}
        for file, functions in by_file.items():
            changed[file], places[file] = self.weave_file((self.root / file).read_text(), functions)
        for file in (f"crates/{crate}/src/lib.rs" for crate in CRATES):
            changed[file] = (self.root / file).read_text() + (HERE / "switch.rs").read_text()
        if constant:
            changed[constant.file] = constant.apply((self.root / constant.file).read_text())
        return changed, places

    def weave_file(
        self, text: str, functions: Mapping[Function, list[Mutant]]
    ) -> tuple[str, list[tuple[range, Mutant]]]:
        woven, places, done = b"", [], 0
        for function in sorted(functions, key=lambda it: it.start):
            assert function.start >= done, f"{function.file} has a function within a function"
            # Each copy of an iterator has another type.
            wrap = "Box::new({}) as Box<dyn Iterator<Item = _>>" if function.returns_iterator else "{}"
            switch = f"{{ match crate::mutation::active({self.functions[function]}) {{\n"
            woven += (text[done : function.start] + switch).encode()
            for mutant in functions[function]:
                body = wrap.format(mutant.apply(text, function.start, function.end))
                arm = f"{self.numbers[mutant]} => return {body},\n".encode()
                places.append((range(len(woven), len(woven) + len(arm)), mutant))
                woven += arm
            woven += f"_ => return {wrap.format(text[function.start : function.end])},\n}} }}".encode()
            done = function.end
        return woven.decode() + text[done:], places

    def write(self, changed: Mapping[str, str]) -> None:
        """Leaves equal files alone, so that Cargo rebuilds little."""
        listed = subprocess.check_output(
            ["git", "ls-files", "-co", "--exclude-standard", "-z"], cwd=self.root, text=True
        )
        for file in listed.split("\0"):
            source, copy = self.root / file, self.copy / file
            if not source.is_file():
                continue
            content = changed[file].encode() if file in changed else source.read_bytes()
            if not copy.exists() or copy.read_bytes() != content:
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.write_bytes(content)

    def compile(self) -> tuple[list[Program], list[dict[str, Any]]]:
        command = ["cargo", "build", "--locked", "--profile=checks", "--tests", "--keep-going", "--message-format=json"]
        command += [f"--package=conclave-{crate}" for crate in CRATES]
        # Only the workspace's crates are incremental.
        settings = {"RUSTC_WORKSPACE_WRAPPER": str(HERE / "rustc"), "CARGO_INCREMENTAL": "1"}
        settings |= {"CARGO_PROFILE_CHECKS_CODEGEN_UNITS": "64", "AWS_LC_SYS_NO_JITTER_ENTROPY": "1"}
        done = subprocess.run(
            command, cwd=self.copy, env=os.environ | settings, capture_output=True, text=True, check=False
        )
        programs, errors = [], []
        for message in map(json.loads, done.stdout.splitlines()):
            if message["reason"] == "compiler-message" and message["message"]["level"] == "error":
                errors.append(message["message"])
            elif message.get("executable") and message["profile"]["test"]:
                crate = Path(message["manifest_path"]).parent.name
                programs.append(Program(crate, message["target"]["name"], message["executable"]))
        if done.returncode and not errors:
            sys.exit(done.stderr)
        return programs, errors


def find_culprits(error: dict[str, Any], places: Places) -> Iterator[Mutant]:
    """The mutants in whose copy of a body the compiler has found the error."""
    for span in error["spans"]:
        is_primary = span["is_primary"]
        while span["expansion"] and span["file_name"] not in places:
            span = span["expansion"]["span"]
        if is_primary:
            yield from (mutant for place, mutant in places.get(span["file_name"], []) if span["byte_start"] in place)
