# shellcheck shell=bash
# Installs the tools of the checks. Sourced from the root of the repository.
#
# Root gets Debian's packages from apt. Everything else goes below the target folder, so a user
# without root can run the checks too.

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
tools="$target/tools"
# Any file that all checks can read serves as a lock.
apt_lock="$(realpath "${BASH_SOURCE[0]}")"
# The folder `node` exists only if the machine's own Node.js is missing or too old.
export PATH="$tools/node/bin:$PATH:$tools/bin:$tools/usr/bin"

have() { command -v "$1" >/dev/null 2>&1; }

# Debian's Node.js is too old, so a missing one comes from conda-forge.
require_node() {
  local major=26
  have npm && node -e "process.exit(parseInt(process.versions.node) < $major ? 1 : 0)" 2>/dev/null && return
  have micromamba || { echo "Node.js $major or later is needed, with npm; install it, or micromamba" >&2; exit 1; }
  micromamba create --yes --quiet --prefix "$tools/node" --override-channels --channel conda-forge "nodejs=$major"
  hash -r
}

# install_packages PACKAGE...: installs Debian packages, or exits with the command for an administrator.
install_packages() {
  # apt fails beside another apt, so checks that run side by side take turns.
  { flock 9 && apt-get update 9<&- && apt-get install -y --no-install-recommends "$@" 9<&-; } 9<"$apt_lock" >/dev/null || {
    echo "These packages are needed (Debian, as root: apt-get install $*)" >&2
    exit 1
  }
}

# unpack_packages PACKAGE...: unpacks Debian packages into $tools, without their dependencies and services.
unpack_packages() (
  work="$(mktemp -d)"
  trap 'rm -rf "$work"' EXIT
  mkdir -p "$work/lists/partial" "$tools"
  apt=(apt-get -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
  if ! (cd "$work" && "${apt[@]}" update && "${apt[@]}" download "$@") >"$work/log" 2>&1; then
    cat "$work/log" >&2
    echo "These packages are needed (Debian, as root: apt-get install $*)" >&2
    exit 1
  fi
  for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$tools"; done
)

# Prints the directory with the LLVM tools that fit the Rust compiler. Those of an older LLVM refuse its profiles.
llvm_tools() {
  local folder
  folder="$(dirname "$(rustc --print target-libdir)")/bin"
  [ -x "$folder/llvm-profdata" ] || rustup component add llvm-tools >&2 || {
    echo "The tools of the compiler's LLVM are needed (rustup component add llvm-tools)" >&2
    return 1
  }
  echo "$folder"
}

# python_venv GROUP: prints the path of a virtual environment with a group of scripts/pyproject.toml.
python_venv() (
  venv="$tools/python/$1"
  mkdir -p "$tools/python"
  exec 9>"$venv.lock"
  flock 9
  requirements="$(python3 scripts/lib/requirements.py "$1")" || exit
  stamp="$(python3 --version) $requirements"
  if [ "$(cat "$venv/stamp" 2>/dev/null)" != "$stamp" ]; then
    python3 -m venv --clear "$venv" >&2 || exit
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement /dev/stdin \
      <<<"$requirements" >&2 || exit
    echo "$stamp" >"$venv/stamp"
  fi
  echo "$venv"
)
