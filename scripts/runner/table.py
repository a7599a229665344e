"""Every check of the project, by tier. check.py explains the columns, and commands.sh has the functions."""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from runner.check import Check

ROOT = Path(__file__).parents[2]


def every(*commands: str) -> str:
    """Runs all commands, and fails if one of them has failed. Pass no function, which would lose `set -e`."""
    return "; ".join(["status=0", *(f"{command} || status=1" for command in commands), 'exit "$status"'])


def read_variants(file: str, enum: str) -> list[str]:
    """The variants of an enum of the fault harness, as its command line spells them."""
    body = (ROOT / file).read_text().partition(f"enum {enum} {{")[2].partition("\n}")[0]
    return [re.sub(r"\B([A-Z])", r"-\1", name).lower() for name in re.findall(r"^    (\w+),$", body, re.MULTILINE)]


def setup(name: str, command: str, *needs: str, track: str = "") -> Check:
    """A row without which the run cannot go on."""
    return Check(name, command, needs=needs, uses_binary=False, is_required=True, track=track)


# scripts/test.

TEST_SETUP = [
    setup("tools", "install_tools"),
    setup("build", "build_with_rust_and_gcc", track="main"),
]
SOURCES = every(
    "cargo fmt --all --check",
    "scripts/check-structure",
    "scripts/checks/blocking-calls",
    "scripts/docs/check-links",
    "scripts/docs/check-rendering",
    "scripts/docs/figures check",
    "scripts/checks/lint-scripts",
    "scripts/checks/lint-console",
    "python3 -m unittest discover --start-directory scripts/runner/tests --top-level-directory scripts",
    "scripts/docs/figures test",
    "scripts/year/run test",
)
DOC_TESTS = "checks_cargo test --workspace --doc --locked --profile checks --quiet"
GATE = every("scripts/compatibility/gate test", "scripts/compatibility/gate check", "scripts/migration/run check")
# The harness would take the earlier verdicts.
CLEAR_VERDICTS = 'rm -rf "$target/jepsen-short"'

# The short tier. The rows of the track `side` mostly wait, so they run beside their neighbours.
SHORT = [
    Check("sources", SOURCES, uses_binary=False, track="side"),
    Check("doc-tests", DOC_TESTS),
    Check("tests", "CONCLAVE_TEST_SEAL=operator CONCLAVE_FUZZ_PERCENT=10 run_tests short"),
    Check(
        "power-loss",
        f"{CLEAR_VERDICTS}; short_jepsen run --workload register --fault power-loss --nodes 3 --rounds 3",
        needs_root=True,
        track="main",
    ),
    Check("integrations", "scripts/integrations/run --short", needs_root=True, track="main"),
    Check("releases", GATE, track="side"),
]

# Both tiers. Each step has the machine alone, because unoptimized nodes miss their time limits beside other load.
STEPS = [
    Check(
        "sources",
        SOURCES,
        "format, structure, links, rendered pages, and the linters for scripts and the console",
        uses_binary=False,
    ),
    Check("doc-tests", DOC_TESTS, "the examples in doc comments", uses_binary=False),
    Check(
        "tests",
        "CONCLAVE_DUE_KEYS=20 run_tests short",
        "the tests of the short tier, with SoftHSM and all inputs of the fuzz targets",
    ),
    Check(
        "long-tests",
        "CONCLAVE_DUE_KEYS=20 run_tests short --ignore-default-filter"
        " --filterset 'not default() and not test(/^neighbours::table::/)'",
        "the further tests that .config/nextest.toml lists",
    ),
    Check(
        "neighbours",
        'test_threads="$((3 * $(nproc)))" run_tests default neighbours::table::',
        "each neighbour of a node against each way to fail",
        needs_root=True,
    ),
    Check(
        "faults",
        f"{CLEAR_VERDICTS}; short_jepsen run --tier short --rounds 3",
        "one run of each workload of the fault harness",
        needs_root=True,
    ),
    Check(
        "guides",
        "scripts/docs/newcomer --without-upgrade",
        "the commands of the README and the guides",
        needs_root=True,
    ),
    Check(
        "upgrade",
        'next="$(next_version)"; CONCLAVE_NEXT_BIN="$next" scripts/docs/newcomer upgrade',
        "the upgrade guide, with a stand-in for the next version",
        needs_root=True,
    ),
    Check("book", "scripts/docs/check-book", "the links and the search of the book", uses_binary=False),
    Check(
        "packages",
        every("scripts/packaging/tests/payloads", "scripts/packaging/helm/test --short"),
        "the contents of the packages, and the Helm chart's manifests",
    ),
    Check("releases", GATE, "the compatibility gate, and the migration from 0.1"),
    Check("s3", "scripts/s3-backups", "backups in an S3 server"),
    Check(
        "systemd",
        "scripts/packaging/tests/lifecycle",
        "installation, upgrade and removal of the packages",
        needs_root=True,
    ),
    Check("pods", "scripts/packaging/helm/test", "the Kubernetes guide in real pods", needs_root=True),
    Check("haproxy", "scripts/checks/load-balancer --long", "a drain and a rolling restart behind HAProxy"),
    Check("integrations", "scripts/integrations/run", "other software and the console", needs_root=True),
    Check(
        "features",
        "checks_cargo check --locked --profile checks --no-default-features --package conclave-cli",
        "lints without the default features",
        uses_binary=False,
    ),
    Check("dependencies", "scripts/checks/dependencies", "bans, licences, sources and advisories", uses_binary=False),
    Check("regions", "short_jepsen regions --short", "lost regions and promotions", needs_root=True),
    Check(
        "year",
        "scripts/year/run --short",
        "all features together, through a promotion and a restore",
        needs_root=True,
    ),
]


# scripts/soak.


def cluster_tests(name: str, module: str, sizes: str = "") -> Check:
    """The tests of a module of crates/cli/tests/it, one at a time."""
    return Check(name, f"{sizes} soak_tests 'package(conclave-cli) and test(/^{module}::/)' --no-capture".strip())


def crate_tests(name: str, crate: str, tests: str, sizes: str) -> Check:
    return Check(name, f"{sizes} soak_tests 'package(conclave-{crate}) and test({tests})'", uses_binary=False)


SOAK_TOOLS = setup("tools", "install_tools")
SOAK_BUILD = setup(
    "build", "cargo build --release --locked -p conclave-cli -p conclave-jepsen --features conclave-cli/jemalloc"
)
SOAK = [
    Check("cells", "jepsen run --tier soak --rounds 18; jepsen report"),
    Check("power", "jepsen run --fault power-loss --nodes 3 --seal operator --rounds 100"),
    *(
        Check(f"simulation-{n}", f"jepsen simulate --seed {1000 * n - 999} --count 1000", uses_binary=False)
        for n in range(1, 11)
    ),
    *(Check(name, f"jepsen measure {name}") for name in ("distance", "partitions", "failover", "churn")),
    Check("regions", "jepsen regions"),
    Check("links", "jepsen links"),
    Check(
        "model",
        'CONCLAVE_HISTORIES="${CONCLAVE_HISTORIES:-100000}"'
        " cargo test --release --locked -p conclave-kms --lib model_test -- --nocapture",
        uses_binary=False,
    ),
    *(Check(f"year-{seed}", f"scripts/year/run --seed {seed}") for seed in range(1, 6)),
    cluster_tests("rolling", "membership::rolling", "CONCLAVE_ROUNDS=5"),
    Check("upgrade", "upgrade"),
    cluster_tests("hsm", "seals::hsm"),
    cluster_tests("drain", "membership::drain"),
    cluster_tests("disk", "faults::bad_disk", "CONCLAVE_FAILING_CALLS=8 CONCLAVE_HANG_SECS=20"),
    cluster_tests("clocks", "faults::clocks", "CONCLAVE_CLOCK_SECS=30 CONCLAVE_PAUSE_SECS=30"),
    cluster_tests("rotation", "keys::domain_key_rotation", "CONCLAVE_ROTATION_KEYS=20000 CONCLAVE_ROTATIONS=2"),
    cluster_tests("rot", "faults::rotten_disk", "CONCLAVE_DAMAGES=12 CONCLAVE_ENTRY_BITS=1600"),
    cluster_tests("dealing", "faults::dealing_crashes", "CONCLAVE_DEALING_CRASHES=100"),
    cluster_tests("disable", "keys::disable", "CONCLAVE_DISABLE_ROUNDS=1000"),
    cluster_tests("revocation", "access::revocation", "CONCLAVE_REVOCATION_ROUNDS=1000"),
    cluster_tests("certificates", "certificates::server::revocation", "CONCLAVE_CERTIFICATE_ROUNDS=200"),
    Check("renewal", "ignored_tests certificates::nodes::unattended"),
    cluster_tests("catchup", "faults::catch_up", "CONCLAVE_MISSED_ENTRIES=10000"),
    cluster_tests("restore", "operations::restore", "CONCLAVE_BACKUP_KEYS=100000 CONCLAVE_BACKUPS=3"),
    cluster_tests(
        "journal", "journal", "CONCLAVE_JOURNAL_KEYS=1100 CONCLAVE_JOURNAL_KILLS=20 CONCLAVE_JOURNAL_EVERY_WRITE=1"
    ),
    Check(
        "stored-keys",
        'CONCLAVE_STORED_KEYS="${CONCLAVE_STORED_KEYS:-100000}"'
        " soak_tests 'package(conclave-kms) and test(/^stored_keys::listing::/)' --no-capture",
        uses_binary=False,
    ),
    crate_tests("rights", "analysis", "real_requests", "ACCESS_SETUPS=1000"),
    *(
        crate_tests(
            f"lone-person-{n + 1}", "kms", "one_person_gets", f"CONCLAVE_SEED={10_000 * n} CONCLAVE_SEQUENCES=10000"
        )
        for n in range(10)
    ),
    crate_tests("isolation", "kms", "isolation::histories::", "CONCLAVE_HISTORIES=5000"),
    cluster_tests("aws", "commands::aws_clients"),
    cluster_tests("fairness", "tls::fairness"),
    cluster_tests("siem", "operations::audit::shipping", "CONCLAVE_SIEM_OFFLINE_SECS=600"),
    cluster_tests("drills", "operations::drill", "CONCLAVE_DRILLS=20"),
    cluster_tests("growing", "membership::growing", "CONCLAVE_GROWTH_ROUNDS=100"),
    # Without CONCLAVE_BIN, the guides build in a fresh clone, as they say.
    Check("newcomer", 'next="$(next_version)"; env -u CONCLAVE_BIN CONCLAVE_NEXT_BIN="$next" scripts/docs/newcomer'),
]
# The parts that take further names, and those names.
SOAK_PIECES = {
    "regions": read_variants("jepsen/src/regions/mod.rs", "Scenario"),
    "upgrade": [*sorted(folder.name for folder in ROOT.glob("crates/cli/tests/releases/*")), "next"],
}


def list_soak_pieces() -> Iterator[str]:
    """The arguments of scripts/soak that run everything in the smallest pieces."""
    for check in SOAK:
        yield from (f"{check.name} {piece}".strip() for piece in SOAK_PIECES.get(check.name, [""]))


# scripts/release.


def shards(check: Check, count: int) -> Iterator[Check]:
    for n in range(1, count + 1):
        yield replace(check, name=f"{check.name}/{n}", command=f"CONCLAVE_SHARD={n}/{count} {check.command}")


def list_test_parts() -> Iterator[Check]:
    counts = {"tests": 3, "long-tests": 6, "guides": 6, "integrations": 6}
    for step in STEPS:
        part = replace(step, name=f"test/{step.name}", command=f"scripts/test --step {step.name}")
        # The step `sources` checks the figures, so it comes after them.
        if step.name != "sources":
            yield from shards(part, counts[step.name]) if step.name in counts else [part]


def list_soak_parts() -> Iterator[Check]:
    checks = {check.name: check for check in SOAK}
    for piece in list_soak_pieces():
        part = replace(
            checks[piece.split()[0]], name=f"soak/{piece.replace(' ', '/')}", command=f"scripts/soak {piece}"
        )
        # The part `cells` takes hours. It comes late, so that the others find their faults early.
        if piece != "cells":
            yield from shards(part, 6) if piece == "newcomer" else [part]


BUILDS = [
    setup("build/profile", "record_profile"),
    Check("build/packages", "build_packages", needs=("build/profile",), builds_binary=True, is_required=True),
    setup("build/next-version", "build_next_version"),
]
MEASUREMENTS = [
    Check("measure/compare", "compare_with_peers --rounds 5 --seconds 4"),
    Check("measure/cost", 'scripts/benchmarks/cost "$CONCLAVE_BIN" --rounds 3 --seconds 5'),
    Check(
        "measure/batches",
        'scripts/benchmarks/cost "$CONCLAVE_BIN" --rounds 3 --seconds 5 --clients 1,4 -- --batch 1000',
    ),
    Check("measure/operations", "scripts/benchmarks/operations"),
    Check("measure/nodes", "scripts/growth nodes"),
    Check("measure/keys", "scripts/growth keys"),
    *(
        Check(f"measure/{name}", f"scripts/benchmarks/{name}")
        for name in ("xks", "kmip", "pkcs11", "key-journal", "accounts", "audit-history", "audit-search", "console")
    ),
]
PLANTED_BUGS = re.findall(r"^hunt (\w+) ", (ROOT / "scripts/planted-bugs").read_text(), re.MULTILINE)
PROOFS = [
    *list_test_parts(),
    *list_soak_parts(),
    *MEASUREMENTS,
    *(Check(f"planted/{bug}", f"scripts/planted-bugs {bug}", uses_binary=False) for bug in PLANTED_BUGS),
    *shards(Check("fuzz", "scripts/fuzz 3600", uses_binary=False), 6),
    Check("soak/cells", "scripts/soak cells"),
    Check("figures", 'scripts/docs/figures write "$candidate/results" "$CONCLAVE_BIN"'),
    Check("test/sources", "scripts/test --step sources", uses_binary=False),
    Check("final/repack", "repack"),
    Check("final/payloads", 'scripts/packaging/tests/payloads "$CONCLAVE_PACKAGES"'),
]
RELEASE = [*BUILDS, *(replace(part, needs=("build/packages", "build/next-version")) for part in PROOFS)]
