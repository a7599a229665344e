# shellcheck shell=bash
# The build that the tests use: the Cargo profile `checks`. Sourced after tools.sh.

# shellcheck disable=SC2034 # for the scripts that source this file
checks="${target:?}/checks"
checks_rustc="$PWD/scripts/lib/checks-rustc"
# Rust can be installed without Clippy.
clippy-driver --version >/dev/null 2>&1 || checks_rustc=""

# [niceness=N] checks_cargo ARGUMENT...: runs Cargo with the settings of the profile `checks`.
#
# - Clippy's driver compiles our crates, so a single compilation gives the lints and the binaries. A lint only warns,
#   because a later Rust has new ones; see `without_warnings`.
# - Programs have fixed addresses. Relocating an unoptimized binary takes a third of the time of a short command.
# - aws-lc seeds its generator from the kernel alone. The default also gathers CPU jitter, which takes half of
#   the time of a short command, and the tests run thousands of commands.
checks_cargo() {
  RUSTC_WORKSPACE_WRAPPER="$checks_rustc" AWS_LC_SYS_NO_JITTER_ENTROPY=1 nice -n "${niceness:-0}" cargo "$@"
}

# without_warnings COMMAND...: fails if Cargo warns. It repeats the warnings of the crates that it has built before.
without_warnings() {
  CARGO_TERM_COLOR=never "$@" 2>&1 |
    awk '{ print; fflush() } /^warning: .* generated [0-9]+ warning/ { warned = 1 } END { exit warned }'
}

# Builds and lints the binaries, tests and examples.
build_checks() {
  without_warnings checks_cargo build --workspace --bins --tests --examples --locked --profile checks
}

# The README's tests. With `--workspace`, the features are those of `build_checks`, which therefore reuses this build.
test_core() {
  have cargo || { echo "Rust is needed: install rustup, then run this again" >&2; exit 1; }
  have gcc || { echo "gcc is needed (Debian: apt-get install gcc libc6-dev), then run this again" >&2; exit 1; }
  export AWS_EC2_METADATA_DISABLED=true CONCLAVE_FUZZ_PERCENT="${CONCLAVE_FUZZ_PERCENT:-10}"
  local test=(checks_cargo test --workspace --locked --profile checks --no-fail-fast) status=0
  # Half of a cluster test's time is waiting.
  local threads=(--test-threads "$((2 * $(nproc) + 1))")
  "${test[@]}" --test it --no-run
  # Only the promises need the program, so it is built while the other tests wait. These get Cargo's lock first, and
  # return it when they start. Unlike a background job, a pipeline ends at Ctrl-C. The last command repeats any error.
  # The policy simulator would install a package of npm.
  # shellcheck disable=SC2259 # the pipe carries nothing
  { sleep 3; niceness=19 "${test[@]}" --test promises --no-run &>/dev/null || true; } |
    "${test[@]}" --test it -- "${threads[@]}" --skip simulator:: </dev/null || status=1
  "${test[@]}" --test promises -- "${threads[@]}" || status=1
  return "$status"
}

# nextest ARGUMENT...: runs tests of that build.
nextest() {
  checks_cargo nextest run --workspace --locked --cargo-profile checks "$@"
}

# Builds the programs that drive a given binary. Built together, they share their dependencies.
build_drivers() {
  cargo build --release --locked --package conclave-jepsen --package conclave-compare --package conclave-echo
}
