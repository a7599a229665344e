# shellcheck shell=bash

# in_parallel PREFIX NAME...: calls the function PREFIX_NAME for each name. Waits for all, and fails if one has failed.
in_parallel() {
  local name pid pids=() status=0
  for name in "${@:2}"; do
    "$1_$name" &
    pids+=("$!")
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return "$status"
}
