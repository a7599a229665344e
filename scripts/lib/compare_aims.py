"""The aims for speed, as ratios that scripts/compare measures.

A ratio is taken within each round, because a machine's speed drifts. Its median over the rounds counts.
"""

import operator
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The results of a round, by system and by the name of the load.
Round = dict[str, dict[str, dict[str, Any]]]
Ratio = Callable[[Round], float]

RELATIONS: dict[str, Callable[[float, float], bool]] = {
    "at least": operator.ge,
    "at most": operator.le,
    "above": operator.gt,
}
DIRECT_APIS: dict[str | None, str] = {None: "gRPC", "aws": "AWS API"}
APIS = DIRECT_APIS | {"agent": "AWS API through the agent"}


class UnusableLoadError(Exception):
    """A load is missing, or had errors or no result."""


@dataclass(frozen=True)
class Aim:
    title: str
    ratio: Ratio
    relation: str
    bound: float


@dataclass(frozen=True)
class MeasuredAim:
    aim: Aim
    # One for each round whose loads are usable.
    ratios: list[float]

    def is_met(self) -> bool | None:
        if not self.ratios:
            return None
        return RELATIONS[self.aim.relation](statistics.median(self.ratios), self.aim.bound)

    def to_json(self) -> dict[str, object]:
        aim = self.aim
        return {
            "aim": aim.title,
            "relation": aim.relation,
            "bound": aim.bound,
            "ratios": self.ratios,
            "is_met": self.is_met(),
        }


def load_name(op: str, clients: int, path: str | None = None) -> str:
    """The key of a result in compare.json. Without a path, the load uses the system's own API."""
    return f"{op} {clients} {path}" if path else f"{op} {clients}"


def has_sha_instructions() -> bool:
    """Linux calls them `sha_ni` on x86-64, and `sha2` on ARM."""
    return not {"sha_ni", "sha2"}.isdisjoint(Path("/proc/cpuinfo").read_text().split())


def evaluate(rounds: list[Round], is_package: bool) -> list[MeasuredAim]:
    measured = []
    for aim in [*(package_aims() if is_package else plain_aims()), *agent_aims()]:
        ratios = []
        for one in rounds:
            try:
                ratios.append(aim.ratio(one))
            except UnusableLoadError:
                continue
        measured.append(MeasuredAim(aim, ratios))
    return measured


def markdown(aims: list[MeasuredAim], is_package: bool) -> str:
    build = "a package" if is_package else "a plain build"
    lines = [f"| ratio, for {build} | aim | median (range) | rounds without errors | met |", "|---|---|---:|---:|---|"]
    for measured in aims:
        aim = measured.aim
        ratios = measured.ratios
        figure = f"{statistics.median(ratios):.3f} ({min(ratios):.2f} to {max(ratios):.2f})" if ratios else "none"
        verdict = {True: "yes", False: "no", None: "not measured"}[measured.is_met()]
        lines.append(f"| {aim.title} | {aim.relation} {aim.bound} | {figure} | {len(ratios)} | {verdict} |")
    return "\n".join(lines) + "\n"


def package_aims() -> list[Aim]:
    return [
        against_openbao(64, None, "at least", 2),
        against_openbao(64, "aws", "at least", 3),
        *(against_openbao(16, path, "at least", 1.5) for path in DIRECT_APIS),
        against_etcd(64, "at least", 1.6),
        Aim("Encrypt to the bare echo, 64 clients, gRPC", share_of_echo, "at least", 0.5),
        Aim("Encrypt's time to two echoes and a durable write, 1 client, gRPC", multiple_of_floor, "at most", 1.15),
    ]


def plain_aims() -> list[Aim]:
    return [
        *(against_openbao(clients, path, "above", 1) for clients in [16, 64, 256] for path in DIRECT_APIS),
        *(against_etcd(clients, "above", 1) for clients in [16, 64]),
    ]


def agent_aims() -> list[Aim]:
    aims = [against_openbao(16, "agent", "above", 1)]
    for clients, path, bound in [(1, "aws", 0.7), (16, "aws", 0.8), (64, "aws", 0.8), (64, None, 0.8)]:
        ratio = rate_ratio(load_name("encrypt", clients, "agent"), "conclave", load_name("encrypt", clients, path))
        load = f"Encrypt, {clients} client{'s' if clients > 1 else ''}"
        aims.append(Aim(f"{load}, AWS API through the agent to direct {DIRECT_APIS[path]}", ratio, "at least", bound))
    return aims


def against_openbao(clients: int, path: str | None, relation: str, bound: float) -> Aim:
    ratio = rate_ratio(load_name("encrypt", clients, path), "openbao", load_name("encrypt", clients))
    return Aim(f"Encrypt to OpenBao's, {clients} clients, {APIS[path]}", ratio, relation, bound)


def against_etcd(clients: int, relation: str, bound: float) -> Aim:
    ratio = rate_ratio(load_name("write", clients), "etcd", load_name("write", clients))
    return Aim(f"CreateKey to etcd's put, {clients} clients, gRPC", ratio, relation, bound)


def rate_ratio(load: str, other_system: str, other_load: str) -> Ratio:
    def ratio(one: Round) -> float:
        own = figure_of(one, "conclave", load, "ops_per_second")
        return own / figure_of(one, other_system, other_load, "ops_per_second")

    return ratio


def share_of_echo(one: Round) -> float:
    load = load_name("bench", 64)
    return figure_of(one, "conclave", load, "ops_per_second") / figure_of(one, "conclave", load, "echo_ops_per_second")


def multiple_of_floor(one: Round) -> float:
    def time_us(field: str) -> float:
        return figure_of(one, "conclave", load_name("bench", 1), field)

    return time_us("p50_us") / (2 * time_us("echo_p50_us") + time_us("fdatasync_p50_us"))


def figure_of(one: Round, system: str, load: str, field: str) -> float:
    result = one[system].get(load)
    if result is None or result["errors"] or not result.get(field):
        raise UnusableLoadError
    return float(result[field])
