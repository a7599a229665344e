# shellcheck shell=bash
# Runs the steps of scripts/test. At the exit, prints the time of each step and the skipped checks, and fails if a
# step has failed. A check reports a skipped part in a line that begins with `!!`.

scratch="$(mktemp -d)"
: >"$scratch/skipped"
step_rows=()
failed_steps=0
trap print_summary EXIT

# step NAME COMMAND...: runs the command in a subshell. After a failure, the later steps still run.
step() {
  local began="${step_began:-$SECONDS}" status result=ok
  printf '\n== %s ==\n' "$1"
  # Bash ignores `set -e` inside a condition, so the command must stand outside of `if` and `||`.
  set +e
  (
    set -e
    "${@:2}"
  ) 2>&1 | tee "$scratch/step"
  status="$?"
  set -e
  if [ "$status" != 0 ]; then
    result=FAILED
    failed_steps=$((failed_steps + 1))
  fi
  grep -a '^!! ' "$scratch/step" >>"$scratch/skipped" || true
  step_rows+=("$(format_row "$((SECONDS - began))" "$result" "$1")")
}

# required_step NAME COMMAND...: a step that the later steps need. A failure ends the run.
required_step() {
  local failed_before="$failed_steps"
  step "$@"
  [ "$failed_steps" = "$failed_before" ] || exit 1
}

# start_beside COMMAND...: starts a command that mostly waits, to run beside the next steps.
start_beside() {
  "$@" >"$scratch/beside" 2>&1 &
  beside_pid="$!"
}

# finish_beside NAME: waits for that command, and reports its output and its result as a step.
finish_beside() {
  local status=0 began="$SECONDS"
  wait "$beside_pid" || status="$?"
  step_began="$began" step "$1" replay_beside "$status"
}

replay_beside() {
  cat "$scratch/beside"
  return "$1"
}

# skip REASON
skip() { echo "!! $1" >>"$scratch/skipped"; }

# format_row SECONDS RESULT NAME
format_row() { printf '%3d:%02d  %-6s  %s' "$(($1 / 60))" "$(($1 % 60))" "$2" "$3"; }

print_summary() {
  local status="$?" result=ok
  [ "$failed_steps" = 0 ] || status=1
  [ "$status" = 0 ] || result=FAILED
  printf '\n== minutes and seconds of each step ==\n'
  printf '%s\n' "${step_rows[@]}" "$(format_row "$SECONDS" "$result" "in total")"
  sort -u "$scratch/skipped"
  rm -rf "$scratch"
  exit "$status"
}
