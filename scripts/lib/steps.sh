# shellcheck shell=bash
# Runs the steps of scripts/test. At the exit, prints the time of each step and the skipped checks, and fails if a
# step has failed. A check reports a skipped part in a line that begins with `!!`.

scratch="$(mktemp -d)"
: >"$scratch/skipped"
step_rows=()
failed_steps=0
# Set by remember_steps: the directory with the results for the present sources.
step_results=""
# The seconds of the steps that an earlier run has passed.
earlier_seconds=0
trap print_summary EXIT
# Without these, bash would go on with the next step, or report the status of the last command.
trap 'exit 130' INT
trap 'exit 143' TERM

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
  step_seconds=$((SECONDS - began))
  step_rows+=("$(format_row "$step_seconds" "$result" "$1")")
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

# remember_steps DIRECTORY: remembered_step keeps its results there, until the sources change.
remember_steps() {
  sources_fingerprint="$(fingerprint_sources)"
  step_results="$1/$sources_fingerprint"
  mkdir -p "$step_results"
  find "$1" -mindepth 1 -maxdepth 1 ! -name "$sources_fingerprint" -exec rm -r {} +
}

# fingerprint_sources: a hash of the files that git does not ignore, the compiler, and the CONCLAVE_* variables with
# the files that they name.
fingerprint_sources() {
  local name file
  while IFS= read -r -d '' file; do
    [ ! -f "$file" ] || printf '%s\0' "$file"
  done < <(git ls-files -z -co --exclude-standard | LC_ALL=C sort -zu) >"$scratch/sources"
  {
    xargs -0 sha256sum <"$scratch/sources"
    xargs -0 stat --format=%A <"$scratch/sources"
    rustc --version
    for name in "${!CONCLAVE_@}"; do
      echo "$name=${!name}"
      [ ! -f "${!name}" ] || [ "${!name}" -ef "${checks:-}/conclave" ] || sha256sum "${!name}"
    done
  } | sha256sum | cut -c -16
}

# remembered_step NAME COMMAND...: a step whose result resumed_step can use in a later run.
remembered_step() {
  local failed_before="$failed_steps" result="$step_results/$1"
  rm -f "$result.passed"
  step "$@"
  if [ "$failed_steps" != "$failed_before" ]; then
    touch "$result.failed"
  elif [ "$(fingerprint_sources)" != "$sources_fingerprint" ]; then
    skip "The sources have changed during this run, so its steps have not tested the same sources."
  else
    { echo "$step_seconds" && { grep -a '^!! ' "$scratch/step" || true; }; } >"$result.new"
    mv "$result.new" "$result.passed"
    report_earlier_failure "$1"
  fi
}

# resumed_step NAME COMMAND...: like remembered_step, but only repeats the result if the step has passed already.
resumed_step() {
  local result="$step_results/$1.passed" seconds
  if [ ! -e "$result" ]; then
    remembered_step "$@"
    return
  fi
  read -r seconds <"$result"
  earlier_seconds=$((earlier_seconds + seconds))
  step_rows+=("$(format_row "$seconds" ok "$1, in an earlier run")")
  tail -n +2 "$result" >>"$scratch/skipped"
  report_earlier_failure "$1"
}

# A repetition must not hide a flaky test.
report_earlier_failure() {
  [ ! -e "$step_results/$1.failed" ] || skip "The step $1 has passed, but failed before with the same sources."
}

# forget_steps_if_passed: after a complete run, the next run starts from the beginning.
forget_steps_if_passed() {
  [ "$failed_steps" != 0 ] || rm -r "$step_results"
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
  printf '%s\n' "${step_rows[@]}" "$(format_row "$((SECONDS + earlier_seconds))" "$result" "in total")"
  sort -u "$scratch/skipped"
  rm -rf "$scratch"
  exit "$status"
}
