# shellcheck shell=bash
# Sourced by scripts/test, scripts/soak and scripts/release, from the root of the repository.

# start_runner PROGRAM ARGUMENT...: replaces the shell with the runner, or prints the head of scripts/PROGRAM as help.
start_runner() {
  if [[ " $* " == *" --help "* || " $* " == *" -h "* ]]; then
    sed -n '2,/^set /s/^# \?//p' "scripts/$1"
    exit
  fi
  if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
    (. scripts/lib/tools.sh && install_packages python3 python3-venv)
  fi
  # A launcher such as pyenv's would change the PATH of the checks, so the interpreter starts without it.
  local python
  python="$(python3 -c 'import sys; print(sys.executable)')"
  # PWD is part of the path of the compiler's wrapper, and another path would make Cargo rebuild.
  export PWD CARGO_TERM_COLOR="${CARGO_TERM_COLOR:-never}" PYTHONDONTWRITEBYTECODE=1 AWS_EC2_METADATA_DISABLED=true
  PYTHONCOERCECLOCALE=0 exec "$python" -P scripts/runner "$@"
}
