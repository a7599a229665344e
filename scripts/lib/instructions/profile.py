"""Reads a profile of callgrind as a call graph (valgrind's manual, "Callgrind Format Specification")."""

import re
import subprocess
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

# The hashes of an instance and of a crate, in a demangled name.
HASH = re.compile(r"::h[0-9a-f]{16}$|\[[0-9a-f]{8,16}\]")


@dataclass(eq=False)
class Function:
    """One instance of a function. The instances of a generic function have the same name."""

    # As in the binary. Callgrind may append the depth of a recursion and a chain of callers, each after a `'`.
    symbol: str = ""
    name: str = ""
    # The instructions without those of the callees.
    own: int = 0
    # The instructions below the calls to each callee, and the same figures from the side of the callee.
    callees: Counter["Function"] = field(default_factory=Counter)
    callers: Counter["Function"] = field(default_factory=Counter)
    calls: Counter["Function"] = field(default_factory=Counter)
    # For each number of executions, how many instructions of the function have run that often.
    executions: Counter[int] = field(default_factory=Counter)

    @property
    def inclusive(self) -> int:
        return self.own + self.callees.total()


class Profile:
    def __init__(self, path: Path) -> None:
        self.functions = _parse(path.read_text(errors="replace").splitlines())
        self.total = sum(it.own for it in self.functions)

    def find(self, pattern: re.Pattern[str]) -> list[Function]:
        return [it for it in self.functions if pattern.search(it.name)]


def demangle(symbols: Iterable[str]) -> list[str]:
    text = "".join(re.split(r"\.llvm\.|'", symbol)[0] + "\n" for symbol in symbols)
    names = subprocess.run(["c++filt"], input=text, capture_output=True, text=True, check=True).stdout
    return [HASH.sub("", name) for name in names.splitlines()]


def _parse(lines: Iterable[str]) -> list[Function]:
    """Expects the positions `instr` and the single event `Ir`."""
    functions: defaultdict[str, Function] = defaultdict(Function)
    current = callee = Function()
    is_call_cost = False
    for line in lines:
        if line[:1] in ("+", "-", "*", "0"):
            cost = int(line.partition(" ")[2] or 0)
            if is_call_cost:
                current.callees[callee] += cost
                callee.callers[current] += cost
            else:
                current.own += cost
                current.executions[cost] += 1
            is_call_cost = False
            continue
        key, _, value = line.partition("=")
        first, _, rest = value.partition(" ")
        if key == "calls":
            current.calls[callee] += int(first)
            is_call_cost = True
        elif key in ("fn", "cfn"):
            callee = functions[first]
            callee.symbol = callee.symbol or rest
            current = callee if key == "fn" else current
    for function, name in zip(functions.values(), demangle(it.symbol for it in functions.values()), strict=True):
        function.name = name
    return list(functions.values())
