"""Every check of the project, by tier. check.py explains the columns, and commands.sh has the functions."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from lib.figures import catalog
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


def gate(*options: str) -> str:
    check = " ".join(["scripts/compatibility/gate check", *options])
    return every("scripts/compatibility/gate test", check, "scripts/migration/run check")


# scripts/test.

TOOLS = setup("tools", "install_tools")
BUILD = setup("build", "build_with_rust_and_gcc", track="main")
TEST_SETUP = [TOOLS, BUILD]
SOURCES = every(
    "cargo fmt --all --check",
    "scripts/check-structure",
    "scripts/checks/secret-files",
    "scripts/checks/blocking-calls",
    "scripts/checks/portability",
    "scripts/checks/key-store-format",
    "scripts/checks/second-reader",
    "scripts/docs/check-links",
    "scripts/docs/check-old-versions",
    "scripts/docs/check-rendering",
    "scripts/docs/count-commands",
    "scripts/docs/figures check",
    "scripts/checks/lint-scripts",
    "scripts/checks/lint-console",
    "scripts/docs/figures test",
    "scripts/year/run test",
    "scripts/packaging/tests/signature",
    "scripts/packaging/tests/versions",
)
RUNNER_TESTS = "python3 -m unittest discover --start-directory scripts/runner/tests --top-level-directory scripts"
DOC_TESTS = "checks_cargo test --workspace --doc --locked --profile checks --quiet"
# The first commit in the table of versions.
PREVIOUS_RELEASE = re.findall(r"^\| [\d.]+ \| `(\w+)` ", (ROOT / "docs/compatibility.md").read_text(), re.MULTILINE)[0]
# The tests that `test_core` of lib/test-build.sh leaves out.
NOT_IN_README = "not (binary(=it) or binary(=promises)) or test(simulator::)"
MODELS = "(package(conclave-models) - test(planted))"
# The harness would take the earlier verdicts.
CLEAR_VERDICTS = 'rm -rf "$target/jepsen-short"'

# The short tier. The rows of the track `side` mostly wait, so they run beside their neighbours.
SHORT = [
    TOOLS,
    Check("readme", "test_with_rust_and_gcc", uses_binary=False),
    BUILD,
    Check("sources", SOURCES, uses_binary=False, track="side"),
    Check("doc-tests", DOC_TESTS),
    Check("tests", f"CONCLAVE_TEST_SEAL=operator run_tests short --filterset '{NOT_IN_README}'"),
    Check(
        "power-loss",
        f"{CLEAR_VERDICTS}; short_jepsen run --workload register --fault power-loss --nodes 3 --rounds 3",
        needs_root=True,
        track="main",
    ),
    Check("inputs", "scripts/benchmarks/input-memory --short"),
    Check("integrations", "scripts/integrations/run --short", needs_root=True, track="main"),
    # The oldest fixture lacks every later field, and the newest has every kind of record.
    Check("releases", gate("--fixtures", f"822d0acf,{PREVIOUS_RELEASE}"), track="side"),
]

# Both tiers. Each step has the machine alone, because unoptimized nodes miss their time limits beside other load.
STEPS = [
    Check(
        "sources",
        SOURCES,
        "format, structure, links, rendered pages, and the linters for scripts and the console",
        uses_binary=False,
    ),
    Check("runner", RUNNER_TESTS, "the runner behind this script", uses_binary=False),
    Check("doc-tests", DOC_TESTS, "the examples in doc comments", uses_binary=False),
    Check(
        "tests",
        "CONCLAVE_DUE_KEYS=20 run_tests short",
        "the tests of the short tier, with SoftHSM and all inputs of the fuzz targets",
    ),
    Check(
        "long-tests",
        "CONCLAVE_DUE_KEYS=20 run_tests long --filterset 'not test(/^neighbours::table::|small_disks_serve/)'",
        "the tests with the mark `long`",
    ),
    Check("coverage", "scripts/coverage/run", "which lines the tests of both tiers run", uses_binary=False),
    Check(
        "models",
        f"CONCLAVE_FULL_BOUNDS=1 test_threads=$(nproc) run_tests soak --success-output final --filterset '{MODELS}'",
        "the models of our own protocols, with their full bounds",
        uses_binary=False,
    ),
    Check(
        "histories",
        "CONCLAVE_HISTORIES=10000 optimized_nextest --profile soak --filterset 'test(no_history_breaks)'",
        "10,000 histories of restores, imports and links",
        uses_binary=False,
    ),
    Check(
        "neighbours",
        'test_threads="$((3 * $(nproc)))" run_tests both neighbours::table::',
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
    Check("inputs", "scripts/benchmarks/input-memory --short", "each kind of file at its limit, under 1 GiB"),
    Check("book", "scripts/docs/check-book", "the links and the search of the book", uses_binary=False),
    Check(
        "packages",
        every("scripts/packaging/tests/payloads", "scripts/packaging/helm/test --short"),
        "the contents of the packages, and the Helm chart's manifests",
    ),
    Check("arm64", "scripts/platforms/check arm64", "the packages for arm64, on an emulated kernel and in a cluster"),
    Check("windows", "scripts/platforms/check windows", "the client for Windows, under Wine"),
    Check("macos", "scripts/platforms/check macos", "that the client compiles for macOS", uses_binary=False),
    Check("workflows", "scripts/platforms/check workflows", "the syntax of GitHub's workflows", uses_binary=False),
    Check("releases", gate(), "the compatibility gate, and the migration from 0.1"),
    Check("s3", "scripts/s3-backups", "backups in an S3 server"),
    Check(
        "systemd",
        every("scripts/packaging/tests/lifecycle", "scripts/packaging/tests/cluster-up"),
        "installation, upgrade and removal of the packages, and `cluster up`",
        needs_root=True,
    ),
    Check("pods", "scripts/packaging/helm/test", "the Kubernetes guide in real pods", needs_root=True),
    Check("haproxy", "scripts/checks/load-balancer --long", "a drain and a rolling restart behind HAProxy"),
    Check("integrations", "scripts/integrations/run", "other software and the console", needs_root=True),
    Check(
        "features",
        "lint_other_builds",
        "the lints of the benchmarks, of a build without the default features, and of the public crates' documents",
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
    Check("ten-years", "scripts/ten_years/run", "ten years without the CA's key, for people who follow the calendar"),
]


# scripts/soak.


@dataclass(frozen=True)
class Search:
    name: str
    package: str
    # A pattern for the names of the tests.
    tests: str
    # The time in a release.
    seconds: int
    # A search without a track uses all cores.
    track: str = ""

    def to_check(self, seconds: int | str) -> Check:
        command = f"search $seed {seconds} 'package(conclave-{self.package}) and test(/{self.tests}/)'"
        return Check(self.name, command, uses_binary=False, track=self.track)


SEARCHES = [
    Search("replicas", "replica", "^search::|::a_rewrite_keeps_each_record", 300),
    Search("model", "kms", "::histories_keep_the_invariants", 300),
    Search("histories", "history", "^search::no_history_breaks", 180),
    Search("trims", "archive", "^search::no_archive_loses", 120, "main"),
    Search("isolation", "kms", "^isolation::histories::no_request_of_one_account", 120, "side"),
    Search("rights", "analysis", "real_requests", 180, "main"),
    Search(
        "lone-person", "kms", "^lone_person::.*(one_person_gets|account_gain_nothing)|^exempt_keys::search", 180, "side"
    ),
]
# The time of all searches, with the tracks side by side.
SEARCH_SECONDS = sum(search.seconds for search in SEARCHES if search.track != "side")
FAULTS = " ".join(read_variants("jepsen/src/fault/mod.rs", "Fault"))


@dataclass(frozen=True)
class Module:
    """Tests with a long form. A release keeps the sizes, which cross limits of the code, and drops the repetitions."""

    name: str
    path: str
    sizes: str = ""
    repetitions: str = ""
    # Whether the tests assert a promised time, if CONCLAVE_SOAK is set.
    is_timed: bool = False
    package: str = "cli"
    # Whether a soak gives the tests a bucket of SeaweedFS instead of a directory.
    has_bucket: bool = False

    @property
    def filterset(self) -> str:
        return f"(package(conclave-{self.package}) and test(/^{self.path}::/))"

    def to_check(self) -> Check:
        bucket = "with_bucket" if self.has_bucket else ""
        command = f"{self.sizes} {self.repetitions} {bucket} soak_tests '{self.filterset}' --no-capture"
        return Check(self.name, " ".join(command.split()))


AWS = Module("aws", "commands::aws_clients")
SIEM = Module("siem", "operations::audit::shipping", "CONCLAVE_SIEM_OFFLINE_SECS=600")
MODULES = [
    Module("rolling", "membership::rolling", repetitions="CONCLAVE_ROUNDS=5", is_timed=True),
    Module("hsm", "seals::hsm", is_timed=True),
    Module("drain", "membership::drain", is_timed=True),
    Module("fairness", "tls::fairness", is_timed=True),
    Module("drills", "operations::drill", repetitions="CONCLAVE_DRILLS=20", is_timed=True),
    Module("disk", "faults::bad_disk", "CONCLAVE_FAILING_CALLS=8 CONCLAVE_HANG_SECS=20"),
    Module("clocks", "faults::clocks", "CONCLAVE_CLOCK_SECS=30 CONCLAVE_PAUSE_SECS=30"),
    Module("rotation", "keys::domain_key_rotation", "CONCLAVE_ROTATION_KEYS=60000", "CONCLAVE_ROTATIONS=2"),
    Module("catchup", "faults::catch_up", "CONCLAVE_MISSED_ENTRIES=10000"),
    Module("restore", "operations::restore", "CONCLAVE_BACKUP_KEYS=100000", "CONCLAVE_BACKUPS=3"),
    Module("journal", "journal", "CONCLAVE_JOURNAL_KEYS=1100 CONCLAVE_JOURNAL_EVERY_WRITE=1"),
    Module("archive", "archive", "CONCLAVE_ARCHIVE_DISKS=10 CONCLAVE_ARCHIVE_STEPS=100", has_bucket=True),
    Module("erasure", "erasure", has_bucket=True),
    Module("stored-keys", "stored_keys::listing", "CONCLAVE_STORED_KEYS=100000", package="kms"),
    Module("rot", "faults::rotten_disk", repetitions="CONCLAVE_DAMAGES=12 CONCLAVE_ENTRY_BITS=1600"),
    Module("dealing", "faults::dealing_crashes", repetitions="CONCLAVE_DEALING_CRASHES=100"),
    Module("losses", "p01_durable", repetitions="CONCLAVE_JOURNAL_KILLS=20", has_bucket=True),
    Module("disable", "p02_linearizable::disable", repetitions="CONCLAVE_DISABLE_ROUNDS=1000"),
    Module("revocation", "p02_linearizable::revocation", repetitions="CONCLAVE_REVOCATION_ROUNDS=1000"),
    # These rounds are a size: their refused certificates fill a node's table of refusals.
    Module("certificates", "certificates::server::revocation", "CONCLAVE_CERTIFICATE_ROUNDS=80"),
    Module("growing", "membership::growing", repetitions="CONCLAVE_GROWTH_ROUNDS=100"),
]
RENEWAL = "ignored_tests certificates::nodes::unattended"
YEAR = "scripts/year/run --seed $seed"

SOAK_BUILD = setup(
    "build", "cargo build --release --locked -p conclave-cli -p conclave-jepsen --features conclave-cli/jemalloc"
)
SOAK = [
    *(search.to_check(f"${{CONCLAVE_SEARCH_SECS:-{search.seconds}}}") for search in SEARCHES),
    Check("cells", "jepsen run --tier soak --rounds 18; jepsen report"),
    *(Check(name, f"jepsen measure {name}") for name in ("distance", "partitions", "failover", "churn")),
    Check("regions", "jepsen regions"),
    Check("links", "jepsen links"),
    Check("year", YEAR),
    Check("upgrade", "upgrade"),
    Check("renewal", RENEWAL),
    *(module.to_check() for module in [*MODULES, AWS, SIEM]),
    # Without CONCLAVE_BIN, the guides build in a fresh clone, as they say.
    Check("newcomer", 'next="$(next_version)"; env -u CONCLAVE_BIN CONCLAVE_NEXT_BIN="$next" scripts/docs/newcomer'),
]


def plan_soak(seconds: int) -> list[Check]:
    """Gives two fifths of the time to the searches, two to the fault harness, and one to the fuzzer."""
    fifth = max(seconds // 5, 1)
    return [
        *(search.to_check(2 * fifth * search.seconds // SEARCH_SECONDS) for search in SEARCHES),
        Check("faults", f"fault_runs $seed {2 * fifth} {FAULTS}"),
        Check("fuzz", f"scripts/fuzz {fifth}", uses_binary=False),
    ]


# scripts/release.


def step(name: str, track: str = "") -> Check:
    """A step of the long tier."""
    return replace(next(check for check in STEPS if check.name == name), track=track)


def stage(name: str, checks: Iterable[Check], needs: Sequence[Check] = ()) -> list[Check]:
    """Parts of the release. They may skip only the commands that a guide itself marks as not to be run."""
    names = tuple(check.name for check in needs)
    return [replace(check, name=f"{name}/{check.name}", needs=names, allowed_skips="NOT RUN: .*") for check in checks]


def match_any(modules: Iterable[Module]) -> str:
    return " or ".join(module.filterset for module in modules)


def run_in_turn(modules: Sequence[Module]) -> str:
    """Runs the tests one at a time, with their large sizes and their time limits."""
    variables = " ".join(["CONCLAVE_SOAK=1", *(module.sizes for module in modules if module.sizes)])
    return f"{variables} test_threads=1 run_tests soak --filterset '{match_any(modules)}'"


def fill_in(checks: Iterable[Check], track: str = "third") -> list[Check]:
    """Parts without time limits. They run in turn, and get only the processor time that the other tracks leave."""
    return [replace(check, command=f"lower_priority; {check.command}", track=track) for check in checks]


LARGE = [module for module in MODULES if module.sizes]
TIMED = [module for module in MODULES if module.is_timed]
OTHER_TESTS = f"not (test(/^neighbours::table::/) or {MODELS} or {match_any([*LARGE, *TIMED, AWS, SIEM])})"
KEY_STORE_RUN = "jepsen run --workload key-stores --fault partition --nodes 3 --rounds 8 --seed $seed"
# These take half of the time of all lanes.
SLOW_LANES = "long/kubernetes long/last_state long/pkcs11_check"

RELEASE_TOOLS = stage(
    "build", [replace(setup("tools", "require_commit; install_tools; install_surroundings"), is_repeated=True)]
)
TEST_BUILDS = RELEASE_TOOLS + stage("build", [setup("tests", "build_with_rust_and_gcc; build_drivers")])
SEARCH_BUILD = stage("build", [setup("searches", "optimized_nextest --no-run")])
OTHER_VERSIONS = stage(
    "build",
    fill_in(
        [
            Check(
                "other-versions",
                f"build_next_version; scripts/compatibility/build-release --unoptimized {PREVIOUS_RELEASE}",
                uses_binary=False,
            ),
        ]
    ),
    TEST_BUILDS,
)
PROFILE = stage("build", [setup("profile", "record_profile")])
PACKAGES = stage("build", [Check("packages", "build_packages", builds_binary=True, is_required=True)], PROFILE)
BUILDS = TEST_BUILDS + PACKAGES

RELEASE = [
    *TEST_BUILDS,
    *SEARCH_BUILD,
    # A find would void the binary, so it ends the run before the packages are built.
    *stage(
        "search",
        [replace(search.to_check(search.seconds), is_required=True) for search in SEARCHES],
        RELEASE_TOOLS + SEARCH_BUILD,
    ),
    *PROFILE,
    *PACKAGES,
    *stage(
        "test",
        [
            Check("tests", f"CONCLAVE_DUE_KEYS=20 run_tests both --filterset '{OTHER_TESTS}'"),
            # These use less than one core, so the faults run beside them.
            step("neighbours", "side"),
            # Together they take hours on slow cores, and an interruption repeats a whole part.
            *(Check(f"sizes/{module.name}", run_in_turn([module]), track="side") for module in LARGE),
            # This part mostly waits. It comes first, so that no build disturbs the time limits of the neighbours.
            Check("siem", f"{SIEM.sizes} run_tests soak --filterset '{SIEM.filterset}'", track="third"),
            Check("aws", run_in_turn([AWS]), track="third"),
            Check("sources", f"{step('book').command}; {RUNNER_TESTS}; {SOURCES}", uses_binary=False, track="third"),
            *fill_in(
                [
                    Check("builds", f"{DOC_TESTS}; {step('features').command}", uses_binary=False),
                    step("dependencies"),
                    Check("aws-models", "scripts/checks/aws-models", uses_binary=False),
                ]
            ),
        ],
        BUILDS,
    ),
    *OTHER_VERSIONS,
    *stage(
        "faults",
        [
            Check("runs", f"fault_runs $seed 0 {FAULTS}; {KEY_STORE_RUN}", track="main"),
            Check("year", YEAR, track="main"),
            # The harness runs these side by side. They have time limits, so they wait for the runs and the year.
            Check("regions", "jepsen regions outage promotion lossless fencing disaster", track="main"),
            Check("renewal", f"{RENEWAL}; {step('ten-years').command}", track="fourth"),
            # The models have no seeds, so unlike the searches, they find nothing new in unchanged rules.
            *fill_in([step("models")], "fourth"),
        ],
        BUILDS,
    ),
    *stage(
        "limits",
        [
            # This part mostly waits, and its limits are whole seconds.
            Check("partitions", "jepsen measure partitions", track="third"),
            Check("failover", "jepsen measure failover --kills 50"),
            Check("tests", run_in_turn(TIMED)),
        ],
        BUILDS,
    ),
    *stage(
        "surroundings",
        [
            step("guides", "main"),
            Check("integrations", f"scripts/integrations/run --without {SLOW_LANES}", track="side"),
            Check("slow-lanes", f"scripts/integrations/run {SLOW_LANES}", track="fourth"),
            *(step(name, "third") for name in ("pods", "systemd", "releases")),
            Check("servers", every(step("haproxy").command, step("s3").command), track="third"),
            Check(
                "packages",
                every('scripts/packaging/tests/payloads "$CONCLAVE_PACKAGES"', "scripts/packaging/helm/test --short"),
                track="third",
            ),
            # These have unoptimized nodes, which miss their time limits beside other load.
            Check("upgrade", f"upgrade_from {PREVIOUS_RELEASE}"),
            Check("next-upgrade", f"upgrade next; {step('upgrade').command}"),
        ],
        BUILDS + OTHER_VERSIONS,
    ),
]

# scripts/release --figures. The documents quote the commands.
BENCHMARKS = {
    "measure/compare": "compare_with_peers --rounds 5 --seconds 4",
    "measure/cost": 'scripts/benchmarks/cost "$CONCLAVE_BIN" --rounds 3 --seconds 5',
    "measure/batches": 'scripts/benchmarks/cost "$CONCLAVE_BIN" --rounds 3 --seconds 5 --clients 1,4 -- --batch 1000',
    "measure/limits": 'scripts/benchmarks/cost "$CONCLAVE_BIN" --limits --rounds 11 --seconds 5',
    "measure/nodes": "scripts/growth nodes",
    "measure/keys": "scripts/growth keys",
}
# These parts mostly wait, and their limits are whole seconds. So they run side by side, and all others alone.
WAITING = ["soak/partitions", *(f"soak/regions/{name}" for name in ("outage", "promotion", "lossless"))]


def measure(part: str) -> Check:
    """Unless BENCHMARKS has the command, `measure/NAME` runs a benchmark, and `soak/NAME` a part of scripts/soak."""
    kind, *names = part.split("/")
    usual = f"scripts/soak {' '.join(names)}" if kind == "soak" else f"scripts/benchmarks/{names[0]}"
    track = names[-1] if part in WAITING else ""
    return Check(part, BENCHMARKS.get(part, usual), needs=("build/packages",), track=track)


FIGURES = [
    *PROFILE,
    *PACKAGES,
    *map(measure, sorted(catalog.PARTS, key=lambda part: part in WAITING)),
    Check(
        "figures",
        'scripts/docs/figures write "$candidate/results" "$CONCLAVE_BIN"',
        needs=("build/packages",),
        is_repeated=True,
    ),
    Check(
        "repack", 'repack; scripts/packaging/tests/payloads "$CONCLAVE_PACKAGES"', needs=("figures",), is_repeated=True
    ),
]
