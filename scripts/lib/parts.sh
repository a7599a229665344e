# shellcheck shell=bash
# Runs the parts of scripts/release as steps of steps.sh, and keeps their results across runs, commits and builds.
#
# The caller sets `results`, a directory, and CONCLAVE_BIN. It declares its parts with `part`, defines
# `print_further_notes` for the end of the table, and calls `parts_main`.
# Each part has a directory in `results`, with these files:
#
#   result      "passed|FAILED SECONDS COMMIT DIGEST" of the last attempt; absent while the part is due
#   log         that attempt's output; earlier logs are log.~1~ and so on
#   command     that attempt's command
#   machine     that attempt's processor
#   failures    the lines of `result` of all failed attempts
#   began       the start of a running or interrupted attempt, in Unix time
#   lost        the seconds of each interrupted attempt since the last result

part_names=()
declare -A part_kinds=() part_commands=()
# The column for the digest of a part that does not use the binary.
no_binary=-

# part NAME KIND COMMAND: declares a part. COMMAND is shell text, in which $part_folder is the part's directory. KIND is
#
#   build     a part that all later parts need, so its failure ends the run
#   binary    a part that uses CONCLAVE_BIN
#   source    a part that makes its own build, or needs none
part() {
  part_names+=("$1")
  part_kinds[$1]="$2"
  part_commands[$1]="$3"
}

# select_parts NAME...: prints the parts with these names, and those below them, in the order of their declaration.
select_parts() {
  local name wanted
  for wanted; do
    if [[ " ${part_names[*]} " != *" $wanted"[\ /]* ]]; then
      echo "There is no part $wanted. --list shows the parts." >&2
      return 2
    fi
  done
  for name in "${part_names[@]}"; do
    for wanted in "${@:-$name}"; do
      [[ "$name/" != "$wanted"/* ]] || { echo "$name" && break; }
    done
  done
}

list_parts() {
  local name
  for name in "${part_names[@]}"; do printf '%-34s %s\n' "$name" "${part_commands[$name]}"; done
}

# lock_results: two runs would spoil each other's times.
lock_results() {
  mkdir -p "${results:?}"
  exec 8>"$results/lock"
  flock --nonblock 8 || {
    echo "Another run uses $results." >&2
    return 2
  }
}

binary_digest() {
  if [ -e "${CONCLAVE_BIN:?}" ]; then sha256sum "$CONCLAVE_BIN" | cut -c -12; else echo "$no_binary"; fi
}

# read_result NAME: sets the caller's variables verdict, seconds, commit and digest.
read_result() {
  verdict=skipped seconds=0 commit=- digest="$no_binary"
  [ ! -e "$results/$1/result" ] || read -r verdict seconds commit digest <"$results/$1/result"
}

# failed_parts NAME...: prints those of the parts that have failed.
failed_parts() {
  local name verdict seconds commit digest
  for name; do
    read_result "$name"
    [ "$verdict" != FAILED ] || echo "$name"
  done
}

# outdated_parts NAME...: prints those of the parts that have used another binary.
outdated_parts() {
  local name verdict seconds commit digest present
  present="$(binary_digest)"
  for name; do
    read_result "$name"
    [ "${part_kinds[$name]}" != binary ] || [ "$verdict" = skipped ] || [ "$digest" = "$present" ] || echo "$name"
  done
}

# forget_parts NAME...: makes the parts due. Done for all at once, so that the next run resumes an interrupted repetition.
forget_parts() {
  local name
  for name; do rm -f "$results/$name/result"; done
}

# run_parts NAME...: runs those of the parts that are due, and before them the due builds. Sets parts_status.
run_parts() {
  local name verdict seconds commit digest status=0
  for name in "${part_names[@]}"; do
    [ "${part_kinds[$name]}" = build ] || [[ " $* " == *" $name "* ]] || continue
    # A failed build is always due, because nothing else can run.
    [ "${part_kinds[$name]}" != build ] || [ -z "$(failed_parts "$name")" ] || forget_parts "$name"
    [ -e "$results/$name/result" ] || attempt "$name"
    read_result "$name"
    [ "$verdict" = passed ] || status=1
    [ "$verdict" = passed ] || [ "${part_kinds[$name]}" != build ] || break
  done
  parts_status="$status"
}

attempt() {
  local part_folder="$results/$1" failed_before="${failed_steps:?}" verdict=passed commit digest="$no_binary" seconds
  mkdir -p "$part_folder"
  if [ -e "$part_folder/began" ] && [ -e "$part_folder/log" ]; then
    echo "$(($(stat --format=%Y "$part_folder/log") - $(<"$part_folder/began")))" >>"$part_folder/lost"
  fi
  date +%s >"$part_folder/began"
  : >"$part_folder/log.new"
  mv --backup=numbered "$part_folder"/{log.new,log}
  echo "${part_commands[$1]}" >"$part_folder/command"
  describe_machine >"$part_folder/machine"
  commit="$(describe_commit)"
  [ "${part_kinds[$1]}" != binary ] || digest="$(binary_digest)"

  step "$1" run_command "${part_commands[$1]}"

  [ "$failed_steps" = "$failed_before" ] || verdict=FAILED
  if [ "$commit" != "$(describe_commit)" ]; then
    echo "!! The sources have changed during this part, from $commit to $(describe_commit)." >>"$part_folder/log"
  fi
  seconds="${step_seconds:?}"
  if [ -e "$part_folder/lost" ]; then
    seconds=$((seconds + $(paste -sd + "$part_folder/lost")))
    echo "!! The time includes interrupted attempts: $(wc -l <"$part_folder/lost")." >>"$part_folder/log"
  fi
  echo "$verdict $seconds $commit $digest" >"$part_folder/result.new"
  [ "$verdict" = passed ] || cat "$part_folder/result.new" >>"$part_folder/failures"
  rm -f "$part_folder"/{began,lost}
  # The result must not reach the disk before the files that it vouches for.
  sync "$part_folder"/*
  mv "$part_folder"/{result.new,result}
}

# A daemon that a part leaves behind must not keep the lock.
run_command() { (eval "$1") </dev/null 8>&- 2>&1 | tee "$part_folder/log" 8>&-; }

describe_commit() { git describe --always --dirty --abbrev=10 --exclude='*'; }

describe_machine() {
  local model sha=without
  model="$(awk -F ': ' '/^model name/ { print $2; exit }' /proc/cpuinfo)"
  ! grep -qwE 'sha_ni|sha2' /proc/cpuinfo || sha=with
  echo "$(nproc) cores of ${model:-$(uname -m)}, $sha SHA instructions"
}

# print_table: all parts as Markdown, and then what a reader must know about them. Sets table_status.
print_table() {
  local name verdict seconds commit digest total=0 outdated
  local -A counts=([passed]=0 [FAILED]=0 [skipped]=0)
  local row='| %-34s | %-7s | %8s | %-16s | %-12s |\n'
  # shellcheck disable=SC2059 # the format of all rows
  printf "\n$row|---|---|---:|---|---|\n" part result time commit binary
  for name in "${part_names[@]}"; do
    read_result "$name"
    counts[$verdict]=$((counts[$verdict] + 1))
    total=$((total + seconds))
    # shellcheck disable=SC2059
    printf "$row" "$name" "$verdict" "$(format_time "$seconds")" "$commit" "$digest"
  done
  printf '\n%d passed, %d failed and %d skipped, in %s. The SHA-256 of the binary begins with %s. The logs are in %s.\n' \
    "${counts[passed]}" "${counts[FAILED]}" "${counts[skipped]}" "$(format_time "$total")" "$(binary_digest)" "$results"
  for name in "${part_names[@]}"; do print_notes "$name"; done
  outdated="$(outdated_parts "${part_names[@]}")"
  [ -z "$outdated" ] || echo "!! These parts ran with an earlier binary: ${outdated//$'\n'/ }"
  print_further_notes
  table_status=$((counts[passed] != ${#part_names[@]}))
}

# A repetition must not hide a flaky proof, and a part that passes must not hide a skipped check.
print_notes() {
  local verdict seconds commit digest
  read_result "$1"
  [ "$verdict" != skipped ] || return 0
  sed -n "s|^!! |!! $1: |p" "$results/$1/log" | sort -u
  if [ "$verdict" = passed ] && [ -e "$results/$1/failures" ]; then
    while read -r _ _ commit digest; do
      echo "!! $1: failed before, at commit $commit with the binary $digest."
    done <"$results/$1/failures"
  fi
}

format_time() { printf '%d:%02d:%02d' "$(($1 / 3600))" "$(($1 / 60 % 60))" "$(($1 % 60))"; }

# parts_main ARGUMENT...: the command line that scripts/release documents. Ends with the table, also after an interruption.
parts_main() {
  local mode=run selected
  case "${1:-}" in
    --list) list_parts && exit ;;
    --table)
      print_table
      exit "$table_status"
      ;;
    --again | --failed | --outdated) mode="$1" && shift ;;
  esac
  if [ "$mode" = --again ] && [ "$#" = 0 ]; then
    echo "--again needs the names of parts. To start over, delete $results." >&2
    exit 2
  fi
  selected="$(select_parts "$@")"
  lock_results
  # shellcheck disable=SC2046,SC2086 # one word for each part
  case "$mode" in
    --again) forget_parts $selected ;;
    --failed) forget_parts $(failed_parts $selected) ;;
    --outdated) forget_parts $(outdated_parts $selected) ;;
  esac
  # shellcheck source=scripts/lib/steps.sh
  . "$(dirname "${BASH_SOURCE[0]}")/steps.sh"
  # This table takes the place of the summary of steps.sh.
  trap 'print_table; rm -rf "$scratch"' EXIT
  # shellcheck disable=SC2086
  run_parts $selected
  exit "$parts_status"
}
