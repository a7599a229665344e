"""Every figure of the documents: the part of scripts/release that measures each, and what the page shows of its output."""

import json
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from lib.figures.chart import draw_chart
from lib.figures.results import FigureError, Measurement, Results
from lib.figures.tables import Table, find_tables

PERFORMANCE = "docs/performance.md"
README = "README.md"
CHART = "docs/compare/compare.svg"
RAW_COMPARISON = "docs/compare/compare.json"
COMPARE_PART = "measure/compare"
README_ROWS = [
    "encrypt 1 KiB, 1 client, gRPC",
    "encrypt 1 KiB, 64 clients, gRPC",
    "encrypt 1 KiB, 64 clients, AWS API through the agent",
    "create a key (etcd: put 1 KiB), 64 clients, gRPC",
    "leader killed to next write, 16 clients, gRPC",
    "durable before the answer",
]

Writer = Callable[[Results], str]


@dataclass(frozen=True)
class Tables:
    """The tables that a part prints, followed by its command."""

    part: str
    without: tuple[str, ...] = ()
    worst_by: str | None = None

    def __call__(self, results: Results) -> str:
        measurement = results.read(self.part)
        tables = [self.trim(table).markdown() for table in find_tables(measurement.output)]
        command = measurement.command.replace('"$CONCLAVE_BIN"', "BINARY")
        misses = f" **Beyond the benchmark's limit:** {measurement.misses}." if measurement.misses else ""
        return "\n\n".join([*tables, f"From `{command}`{mention_machine(measurement, results)}.{misses}"])

    def trim(self, table: Table) -> Table:
        table = table.without(*self.without)
        return table.worst_by(self.worst_by) if self.worst_by else table


COST_DETAILS = ("binary", "in a Raft entry", "kernel, µs", "context switches")
# The fault harness adds the column `limits`, which says only "met" in a part that has passed.
TABLES = {
    "cost": Tables("measure/cost", COST_DETAILS),
    "batches": Tables("measure/batches", COST_DETAILS),
    "operations": Tables("measure/operations"),
    "xks": Tables("measure/xks"),
    "kmip": Tables("measure/kmip"),
    "pkcs11": Tables("measure/pkcs11"),
    "key-stores": Tables("measure/key-stores"),
    "limits": Tables("measure/limits"),
    "ceiling": Tables("measure/ceiling"),
    "key-journal": Tables("measure/key-journal"),
    "failover": Tables("soak/failover", ("limits",)),
    "distance": Tables("soak/distance", ("limits", "nodes", "far nodes"), worst_by="round trip, ms"),
    "partitions": Tables("soak/partitions", ("limits", "shape", "victim", "terms", "log lines"), worst_by="nodes"),
    "region-distance": Tables("soak/regions/distance", ("limits",)),
    "region-outage": Tables("soak/regions/outage", ("limits",)),
    "promotion": Tables("soak/regions/promotion", ("limits",)),
    "lossless": Tables("soak/regions/lossless", ("limits",)),
    "large-promotion": Tables("soak/regions/large", ("limits",)),
    "nodes": Tables("measure/nodes"),
    "keys": Tables("measure/keys"),
    "many-keys": Tables("measure/many-keys"),
    "audit-archive": Tables("measure/audit-archive"),
}
# These parts fail beyond their limits, and the page states only those.
WITHOUT_TABLE = [
    *(f"measure/{name}" for name in ("audit-history", "audit-search", "accounts", "console", "kmip-pages", "plan")),
    "measure/input-memory",
    "soak/links",
    "soak/churn",
]
PARTS = [COMPARE_PART, *(tables.part for tables in TABLES.values()), *WITHOUT_TABLE]


def describe_binary(results: Results) -> str:
    return (
        f"The binary is `{results.version}`, whose SHA-256 begins with `{results.digest}`. "
        f"Unless a table names another machine, it ran on {usual_machine(results)}."
    )


def usual_machine(results: Results) -> str:
    """A run that resumes may find itself on another machine."""
    machines: Counter[str] = Counter()
    for part in PARTS:
        with suppress(FigureError):
            machines[results.read(part).machine] += 1
    if not machines:
        raise FigureError("nothing is measured with this binary")
    return machines.most_common(1)[0][0]


def mention_machine(measurement: Measurement, results: Results) -> str:
    return "" if measurement.machine == usual_machine(results) else f", on {measurement.machine}"


def read_comparison(results: Results) -> dict[str, Any]:
    """The aims are left out, because they are no measurement."""
    raw = json.loads((results.read(COMPARE_PART).folder / "compare.json").read_text())
    return {key: value for key, value in raw.items() if key != "aims"}


def write_comparison(results: Results) -> str:
    measurement = results.read(COMPARE_PART)
    raw = read_comparison(results)
    method = f"From `scripts/compare`{mention_machine(measurement, results)}. {raw['about']}"
    failing = {
        f"`{load}` of {system}"
        for one in raw["rounds"]
        for system, loads in one.items()
        for load, result in loads.items()
        if result.get("errors")
    }
    if failing:
        method += f" Some requests failed in these loads: {', '.join(sorted(failing))}."
    return f"{find_tables(measurement.output)[0].markdown()}\n\n{method}"


def write_short_comparison(results: Results) -> str:
    measurement = results.read(COMPARE_PART)
    table = find_tables(measurement.output)[0].only_rows(README_ROWS)
    return f"{table.markdown()}\n\nMeasured with `{results.version}` on {measurement.machine}."


# The writer of each region, by page and name.
REGIONS: dict[str, dict[str, Writer]] = {
    PERFORMANCE: {"binary": describe_binary, "comparison": write_comparison, **TABLES},
    README: {"comparison": write_short_comparison},
}


@dataclass(frozen=True)
class WholeFile:
    write: Writer
    # The content while nothing is measured. Links to the file stay valid.
    empty: str


FILES = {
    CHART: WholeFile(
        lambda results: draw_chart(read_comparison(results)["rounds"]), '<svg xmlns="http://www.w3.org/2000/svg"/>\n'
    ),
    RAW_COMPARISON: WholeFile(lambda results: json.dumps(read_comparison(results), indent=1) + "\n", "{}\n"),
}
