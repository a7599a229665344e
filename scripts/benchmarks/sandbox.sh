# shellcheck shell=bash
# Starts the benchmarks that run like a lane of scripts/integrations. Sourced; changes to the root of the repository.
if [ -n "${CONCLAVE_BIN:-}" ]; then CONCLAVE_BIN="$(realpath -e "$CONCLAVE_BIN")"; fi
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
. scripts/lib/tools.sh

# What cargo builds without CONCLAVE_BIN.
build=(-p conclave-cli --features jemalloc)

# run_benchmark MODULE ARGUMENT...: runs a module below scripts/integrations/tests.
run_benchmark() {
  if [ -z "${CONCLAVE_BIN:-}" ] && [ "${2:-}" != --help ]; then
    cargo build --release --locked "${build[@]}"
  fi
  venv="$(python_venv integrations)"
  export CONCLAVE_BIN="${CONCLAVE_BIN:-$target/release/conclave}" COUNTERPARTS="$tools/counterparts"
  export PYTHONPATH="$PWD/scripts" PYTHONPYCACHEPREFIX="$venv/cache"
  exec "$venv/bin/python" -Pu -m "integrations.tests.$1" "${@:2}"
}
