# shellcheck shell=bash
# The functions that the commands of table.py call. The runner sources this file before each command, and sets
# `check_folder` to a directory for the check's files, and `seed` to the check's first seed.

. scripts/lib/tools.sh
. scripts/lib/test-build.sh

candidate="$target/candidate"

# For scripts/test.

# The build from source takes minutes.
install_nextest() {
  if have micromamba && micromamba create --yes --quiet --prefix "$tools/nextest" --override-channels --channel conda-forge cargo-nextest; then
    mkdir -p "$tools/bin"
    ln -sf "$tools/nextest/bin/cargo-nextest" "$tools/bin"
  else
    cargo install --locked cargo-nextest
  fi
}

install_tools() {
  have cargo || { echo "Rust is needed: install rustup, then run this again" >&2; exit 1; }
  for part in rustfmt clippy; do
    cargo "${part/rustfmt/fmt}" --version >/dev/null 2>&1 || rustup component add "$part"
  done
  local missing=()
  have gcc || missing+=(gcc libc6-dev)
  python3 -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || missing+=(python3 python3-venv)
  [ "${#missing[@]}" = 0 ] || install_packages "${missing[@]}"
  # For the policy simulator and the AWS SDK for JavaScript.
  require_node
  cargo nextest --version >/dev/null 2>&1 || install_nextest
  # shellcheck source=/dev/null
  . scripts/fault-tools
}

# without_tools TOOLS COMMAND...: fails if the command calls one of the tools.
without_tools() {
  local shims="${check_folder:?}/forbidden" tool
  rm -rf "$shims"
  mkdir -p "$shims"
  for tool in $1; do
    printf '#!/bin/sh\necho %s >> "%s/called"\nexit 1\n' "$tool" "$shims" >"$shims/$tool"
    chmod +x "$shims/$tool"
  done
  PATH="$shims:$PATH" "${@:2}"
  if [ -e "$shims/called" ]; then
    echo "This step needs Rust and gcc only, but called: $(sort -u "$shims/called" | tr '\n' ' ')" >&2
    exit 1
  fi
}

build_with_rust_and_gcc() {
  without_tools "make cmake clang protoc" build_checks
}

# The README's command. The tools are installed by now, so root may skip no test, as under nextest.
test_with_rust_and_gcc() {
  [ "$(id -u)" != 0 ] || export CONCLAVE_REQUIRE_TOOLS=1
  without_tools "make cmake clang protoc python3 node npm apt-get" scripts/test
}

# Lints what the short tier does not build: the benchmarks, the program without its default features, and the
# documentation of the public crates.
lint_other_builds() {
  without_warnings checks_cargo build --workspace --benches --locked --profile checks
  without_warnings checks_cargo check --locked --profile checks --no-default-features --package conclave-cli
  RUSTDOCFLAGS=-Dwarnings checks_cargo doc --locked --profile checks --no-deps --package=conclave-{client,proto,envelope}
}

# [test_threads=COUNT] run_tests TIER [ARGUMENT...]: TIER is short, long or both. `soak` is both, with more time.
run_tests() {
  local -A ignored=([short]=default [long]=only [both]=all [soak]=all)
  local profile=default status=0
  [ "$1" != soak ] || profile=soak
  # Checks run side by side, so each one has its own report.
  local store="${check_folder:?}/nextest"
  local report="$store/$profile/junit.xml"
  rm -rf "$store"
  printf 'store.dir = "%s"\n' "$store" >"$store.toml"
  # Half of a cluster test's time is waiting, so there are two threads for each core, and one for the group `waiting`.
  nextest --profile "$profile" --run-ignored "${ignored[$1]}" --tool-config-file "runner:$store.toml" \
    --test-threads "${test_threads:-$((2 * $(nproc) + 1))}" "${@:2}" 2>&1 | tee "$check_folder/tests" || status=$?
  printf '\nThe ten slowest tests, in seconds:\n'
  sed -nE 's/^ +[A-Z-]+ \[ *([0-9.]+)s\] (\([^)]*\) )?/\1  /p' "$check_folder/tests" | sort -u | sort -rn | awk 'NR <= 10'
  # nextest hides the output of a test that passes, even if the test has skipped a part.
  sed -nE "s/&apos;/'/g; s/^( *<system-(out|err)>)?(!! .*)/\3/p" "$report"
  return "$status"
}

# short_jepsen ARGUMENT...: runs the fault harness of the test build.
short_jepsen() {
  "$checks/jepsen" --conclave "$CONCLAVE_BIN" --out "$target/jepsen-short" "$@"
}

# Prints the path of a stand-in for the next version.
next_version() {
  if [ -n "${CONCLAVE_NEXT_BIN:-}" ]; then echo "$CONCLAVE_NEXT_BIN"; else scripts/build-next-version; fi
}

# For scripts/soak.

# Prints the directory for the histories of the binary under test.
soak_folder() {
  local folder
  folder="$target/soak/$(sha256sum "$CONCLAVE_BIN" | cut -c -12)"
  mkdir -p "$folder"
  echo "$folder"
}

# jepsen ARGUMENT...: runs the optimized fault harness.
jepsen() {
  [ "$CONCLAVE_BIN" = "$target/release/conclave" ] || build_drivers || return
  "$target/release/jepsen" --conclave "$CONCLAVE_BIN" --out "$(soak_folder)" "$@"
}

# fault_runs SEED SECONDS FAULT...: eight rounds of each fault, with consecutive seeds. With SECONDS other than 0, goes
# round the faults until that time is over instead. The workloads membership and rekeying contain all others except
# key-stores, which the step `faults` runs.
fault_runs() {
  local first="$1" seconds="$2" faults=("${@:3}") topologies=(2+2+1 2+1 2+2) status=0 seed fault plan
  SECONDS=0
  for ((seed = first; seconds == 0 ? seed < first + ${#faults[@]} : seed == first || SECONDS < seconds; seed++)); do
    fault="${faults[seed % ${#faults[@]}]}"
    # The harness derives the distance between snapshots from seed % 3, so no choice below does.
    if [[ "$fault" == region-* ]]; then
      plan=(--workload rekeying --topology "${topologies[seed / 3 % 3]}")
    elif ((seed % 2)); then
      plan=(--workload membership --nodes "$((4 + seed / 2 % 2))")
    else
      plan=(--workload rekeying --nodes "$((3 + seed / 6 % 3))")
    fi
    ((seed % 5)) || plan+=(--seal operator)
    ((seed % 7 > 1)) || plan+=(--ipv6)
    jepsen run --fault "$fault" --rounds 8 --seed "$seed" "${plan[@]}" || status=1
  done
  echo "searched the seeds $first to $((seed - 1))"
  return "$status"
}

# optimized_nextest ARGUMENT...: runs tests of the crates with searches. All searches share this one build.
optimized_nextest() {
  cargo nextest run --release --locked --tests --package=conclave-{replica,kms,history,archive,analysis} "$@"
}

# search SEED SECONDS FILTERSET: runs the searches of the filter side by side, from this seed on.
search() {
  CONCLAVE_FIRST_SEED="$1" CONCLAVE_SEARCH_SECS="$2" optimized_nextest --profile soak --test-threads 8 \
    --success-output final --filterset "$3" 2>&1 | tee "$check_folder/search"
  if grep -q 'too few to check the coverage' "$check_folder/search"; then
    echo "!! A search has had too little time to check that it reaches its rare states."
  fi
}

# soak_tests FILTERSET [ARGUMENT...]: runs tests of the test build, whose nodes and commands are the binary under test.
soak_tests() {
  nextest --profile soak --run-ignored all --filterset "$@"
}

# with_bucket FUNCTION [ARGUMENT...]: runs a function of this file under scripts/with-bucket.
with_bucket() {
  check_folder="$check_folder" scripts/with-bucket bash -euo pipefail -c '. scripts/runner/commands.sh; "$@"' bash "$@"
}

# ignored_tests MODULE: runs the tests of a module of crates/cli/tests/it that need a second build or a long time.
ignored_tests() {
  nextest --profile soak --no-capture --run-ignored only --ignore-default-filter \
    --filterset "package(conclave-cli) and test(/^$1::/) and not default()"
}

# upgrade [NAME...]: rolling upgrades and downgrades, from releases to this build, and from this build to `next`.
upgrade() {
  local name binary releases=(crates/cli/tests/releases/*)
  [ "$#" != 0 ] || set -- "${releases[@]##*/}" next
  for name; do
    if [ "$name" = next ]; then
      binary="$(next_version)"
      CONCLAVE_NEXT_BIN="$binary" ignored_tests operations::rolling_upgrade::next_version
      continue
    fi
    binary="$(scripts/compatibility/build-release "$name")"
    CONCLAVE_RELEASED_BIN="$binary" ignored_tests operations::rolling_upgrade::release
    # The later releases have regions already.
    [ "$name" = 822d0acf ] || continue
    CONCLAVE_RELEASED_BIN="$binary" ignored_tests operations::rolling_upgrade::regions
    CONCLAVE_RELEASED_BIN="$binary" ignored_tests regions::evidence
  done
}

# For scripts/release.

require_commit() {
  [ -n "$(git status --porcelain -- Cargo.toml Cargo.lock crates proto)" ] || return 0
  echo "The sources have uncommitted changes, so no commit would describe the binary. Commit them first." >&2
  return 1
}

# The machines of the guides are overlays of the root file system, which must not change beneath them. So nothing may
# install a package while the stage `surroundings` runs.
install_surroundings() {
  scripts/integrations/run --install
  { have rpmbuild && have skopeo; } || install_packages rpm skopeo
}

# Applies to the rest of the check.
lower_priority() {
  renice --priority 19 --pid "$$" >/dev/null
}

record_profile() {
  require_commit
  scripts/package --record "$candidate/conclave.profdata"
}

build_packages() {
  require_commit
  rm -rf "$CONCLAVE_PACKAGES" "$candidate/installed"
  scripts/package --profile "$candidate/conclave.profdata" --out "$CONCLAVE_PACKAGES"
  mkdir "$candidate/installed"
  tar --extract --file "$CONCLAVE_PACKAGES"/*.tar.gz --directory "$candidate/installed" --strip-components 1
  "$CONCLAVE_BIN" --version
}

build_next_version() {
  local binary
  binary="$(scripts/build-next-version)"
  install -D "$binary" "$CONCLAVE_NEXT_BIN"
}

# upgrade_from COMMIT: a rolling upgrade from an unoptimized build of a release, and back; then the renewals.
upgrade_from() {
  local binary
  binary="$(scripts/compatibility/build-release --unoptimized "$1")"
  CONCLAVE_RELEASED_BIN="$binary" ignored_tests operations::rolling_upgrade::release
  scripts/ten_years/run --release "$binary"
}

compare_with_peers() {
  build_drivers
  scripts/compare --package "$CONCLAVE_BIN" --load "$target/release/conclave-compare" --resume --out "$check_folder" "$@"
}

# The packages contain the manual, which has its figures only now.
repack() {
  local new="$candidate/repacked" file
  rm -rf "$new"
  scripts/package --repack "$CONCLAVE_BIN" --profile "$candidate/conclave.profdata" --out "$new"
  for file in bin/conclave lib/conclave/libconclave_pkcs11.so; do
    tar --extract --to-stdout --wildcards --file "$new"/*.tar.gz "*/$file" | cmp - "$candidate/installed/$file"
    dpkg-deb --fsys-tarfile "$new"/*.deb | tar --extract --to-stdout "./usr/$file" | cmp - "$candidate/installed/$file"
  done
  rm -f "$CONCLAVE_PACKAGES/SHA256SUMS.sig"
  mv "$new"/* "$CONCLAVE_PACKAGES/"
}
