# shellcheck shell=bash
# The build that the tests use: the Cargo profile `checks`. Sourced after tools.sh.

# shellcheck disable=SC2034 # for the scripts that source this file
checks="${target:?}/checks"
checks_rustc="$PWD/scripts/lib/checks-rustc"

# checks_cargo ARGUMENT...: runs Cargo with the settings of the profile `checks`.
#
# - Clippy's driver compiles our crates, so a single compilation gives the lints and the binaries.
# - Programs have fixed addresses. Relocating an unoptimized binary takes a third of the time of a short command.
# - aws-lc seeds its generator from the kernel alone. The default also gathers CPU jitter, which takes half of
#   the time of a short command, and the tests run thousands of commands.
checks_cargo() {
  RUSTC_WORKSPACE_WRAPPER="$checks_rustc" CLIPPY_ARGS="-Dwarnings" AWS_LC_SYS_NO_JITTER_ENTROPY=1 \
    cargo "$@"
}

# Builds and lints the binaries, tests, examples and benchmarks.
build_checks() {
  # The compiler allocates with jemalloc, and is faster with huge pages. Many kernels give them only on request.
  MALLOC_CONF=thp:always,metadata_thp:always checks_cargo build --workspace --all-targets --locked --profile checks
}

# nextest ARGUMENT...: runs tests of that build.
nextest() {
  checks_cargo nextest run --workspace --locked --cargo-profile checks "$@"
}

# resumed_nextest FILE FILTERSET ARGUMENT...: like nextest, but leaves out the tests that passed before an interruption.
# FILE has the output until the run ends.
resumed_nextest() {
  local file="$1" filter="$2" status=0 name options=()
  # After Ctrl-C, nextest exits by itself, so bash would go on and remove the file.
  trap 'exit 130' INT
  touch "$file"
  while read -r name; do
    filter+=" and not test(=$name)"
    options=(--no-tests pass)
  done < <(awk '/^ +PASS \[/ { print $NF }' "$file")
  grep -aE '^( +PASS \[|!! )' "$file" || true
  awk '/^ +(FAIL|TIMEOUT) \[/ { print "!! " $NF " had failed before an interruption." }' "$file"
  nextest "${options[@]}" --color never --filterset "$filter" "${@:3}" 2>&1 | tee -a "$file" || status="$?"
  rm "$file"
  return "$status"
}

# Builds the programs that drive a given binary. Built together, they share their dependencies.
build_drivers() {
  cargo build --release --locked --package conclave-jepsen --package conclave-compare --package conclave-echo
}
