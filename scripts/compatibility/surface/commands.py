"""The facts of the command line: commands, arguments, flags and required arguments.

The help lists the visible names. A released name that the help omits may be hidden, so the gate then asks the parser.
Every such question ends with `--help`, so that no command runs.
"""

import re
from collections.abc import Callable, Collection

from compatibility.report import GateError
from compatibility.surface.facts import Facts
from compatibility.surface.help_page import MANY_VALUES, ONE_VALUE, SWITCH, Argument, HelpPage, parse_help
from lib.harness.processes import Outcome

ROOT = "conclave"
COMMAND = "command"
GROUP = "group"


class CommandLine:
    """The parser of one binary. `run` takes the arguments after the program's name."""

    def __init__(self, run: Callable[[list[str]], Outcome]) -> None:
        self._run = run
        self._pages: dict[str, HelpPage | None] = {}

    def page(self, command: str) -> HelpPage | None:
        """The help of a visible or hidden command, such as `conclave key create`."""
        if command not in self._pages:
            outcome = self.ask(command)
            page = parse_help(outcome.stdout) if outcome.code == 0 else None
            if page and command == ROOT:
                page.arguments |= parse_help(self._run(["help", "options"]).stdout).arguments
            self._pages[command] = page
        return self._pages[command]

    def ask(self, command: str, *words: str) -> Outcome:
        return self._run([*command.split()[1:], *words, "--help"])

    def find_argument(self, command: str, name: str) -> Argument | None:
        """The visible or hidden argument that the parser uses for `name`."""
        listed = (self.page(command) or HelpPage()).arguments
        for argument in listed.values():
            if name in (argument.name, argument.short):
                return argument
        if name.startswith("#"):
            is_accepted = "unexpected argument" not in self.ask(command, *_fillers(name), "1").stderr
            return Argument(name, ONE_VALUE) if is_accepted else None
        # Both errors give the main name of an alias.
        outcome = self.ask(command, name)
        if found := re.search(r"a value is required for '(-[\w-]+)[^']*?(\.\.\.)?'", outcome.stderr):
            return listed.get(found[1], Argument(found[1], MANY_VALUES if found[2] else ONE_VALUE))
        if outcome.code != 0:
            return None
        found = re.search(r"unexpected value '1' for '(-[\w-]+)'", self.ask(command, f"{name}=1").stderr)
        return Argument(found[1] if found else name, SWITCH)

    def accepts_choice(self, command: str, argument: Argument, choice: str) -> bool:
        before = _fillers(argument.name) if argument.name.startswith("#") else [argument.name]
        return choice in argument.choices or self.ask(command, *before, choice).code == 0


def read_commands(command_line: CommandLine, command: str = ROOT) -> Facts:
    """The visible facts of `command` and its subcommands."""
    page = command_line.page(command)
    if page is None:
        raise GateError(f"`{command} --help` failed with {command_line.ask(command)}")
    facts = {command: GROUP if page.subcommands else COMMAND}
    for argument in page.arguments.values():
        facts[f"{command}: {argument.name}"] = argument.arity
        if argument.short:
            facts[f"{command}: {argument.name} short"] = argument.short
        if argument.variable:
            facts[f"{command}: {argument.name} variable"] = argument.variable
        facts.update({f"{command}: {argument.name} choice {choice}": "accepted" for choice in argument.choices})
    for requirement in page.requirements:
        facts[f"{command}: requires {' or '.join(sorted(requirement))}"] = "required"
    for subcommand in page.subcommands:
        facts |= read_commands(command_line, f"{command} {subcommand}")
    return facts


def leaf_commands(facts: Facts) -> list[str]:
    """The commands without subcommands, without the program's name."""
    return [name.removeprefix(f"{ROOT} ") for name, value in facts.items() if value == COMMAND]


def compare_commands(released: Facts, current: CommandLine, proven_variables: Collection[str] = ()) -> list[str]:
    """`proven_variables` may be absent from the help, because another part of the gate fails without them."""
    breaks = []
    for command in sorted(name for name in released if ":" not in name):
        page = current.page(command)
        if page is None:
            breaks.append(f"`{command}` is gone")
            continue
        prefix = f"{command}: "
        details = {name.removeprefix(prefix): value for name, value in released.items() if name.startswith(prefix)}
        for detail, value in sorted(details.items()):
            is_proven = detail.endswith(" variable") and value in proven_variables
            if not detail.startswith("requires ") and not is_proven:
                breaks += [f"`{command}`: {line}" for line in _compare_detail(current, command, detail, value)]
        for requirement in _new_requirements(current, command, page, details):
            breaks.append(f"`{command}`: {' or '.join(sorted(requirement))} is newly required")
    return breaks


def _compare_detail(current: CommandLine, command: str, detail: str, value: str) -> list[str]:
    name, *attribute = detail.split()
    argument = current.find_argument(command, name)
    if argument is None:
        return [] if attribute else [f"{name} is gone"]
    match attribute:
        case [] if argument.arity != value and (value, argument.arity) != (ONE_VALUE, MANY_VALUES):
            return [f"{name} has changed from `{value}` to `{argument.arity}`"]
        case ["short"]:
            by_short = current.find_argument(command, value)
            return [] if by_short and by_short.name == argument.name else [f"{value} no longer means {name}"]
        case ["variable"] if argument.variable != value:
            return [f"{name} no longer reads {value}"]
        case ["choice", choice] if not current.accepts_choice(command, argument, choice):
            return [f"{name} no longer accepts `{choice}`"]
    return []


def _new_requirements(current: CommandLine, command: str, page: HelpPage, details: Facts) -> list[frozenset[str]]:
    """The current requirements that a caller may miss although the caller meets all released requirements."""
    released = []
    for detail in details:
        if detail.startswith("requires "):
            names = detail.removeprefix("requires ").split(" or ")
            arguments = [current.find_argument(command, name) if name[0] == "-" else None for name in names]
            released.append({it.name if it else name for it, name in zip(arguments, names, strict=True)})
    return [now for now in page.requirements if not any(before <= now for before in released)]


def _fillers(position: str) -> list[str]:
    """Values for the positions before `position`."""
    return ["1"] * (int(position[1:]) - 1)
