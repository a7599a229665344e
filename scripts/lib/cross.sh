# shellcheck shell=bash
# The compilers and emulators for other platforms. Needs Debian on x86-64, and rustup. Sourced after tools.sh.
#
# Each function use_PLATFORM installs what is missing, exports Cargo's settings, and sets $triple.

# The C library of RHEL 8.
oldest_glibc=2.28
arm64_toolchain="${tools:?}/glibc-$oldest_glibc-arm64"
# The oldest glibc for arm64, in the layout that `qemu-aarch64 -L` takes.
arm64_sysroot="$arm64_toolchain/aarch64-conda-linux-gnu/sysroot"

use_arm64() {
  local prefix="$arm64_toolchain/bin/aarch64-conda-linux-gnu"
  add_rust_target aarch64-unknown-linux-gnu
  use_qemu_user
  export CC_aarch64_unknown_linux_gnu="$prefix-gcc" AR_aarch64_unknown_linux_gnu="$prefix-ar"
  export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER="$prefix-gcc"
  export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64
  # Kernels for arm64 have pages of 4, 16 or 64 KiB, and jemalloc refuses larger pages than it was built for.
  export AARCH64_UNKNOWN_LINUX_GNU_JEMALLOC_SYS_WITH_LG_PAGE=16
}

# Does not install NASM, because a user's build must work without it.
use_windows() {
  add_rust_target x86_64-pc-windows-gnu
  install_mingw
  export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER="$PWD/scripts/platforms/wine"
}

# Enough for `cargo check`, whose build scripts compile C. Linking needs the frameworks of Apple's SDK.
use_macos() {
  local venv
  add_rust_target aarch64-apple-darwin
  venv="$(python_venv zig)"
  export CONCLAVE_ZIG="$venv/bin/python-zig" ZIG_GLOBAL_CACHE_DIR="$tools/zig-cache" ZIG_LOCAL_CACHE_DIR="$tools/zig-cache"
  export CC_aarch64_apple_darwin="$PWD/scripts/platforms/macos-cc" AR_aarch64_apple_darwin=ar
}

# Lets `qemu-aarch64 PROGRAM` run a program with the oldest glibc.
use_qemu_user() {
  have qemu-aarch64 || install_packages qemu-user
  conda_environment "$arm64_toolchain" gcc_impl_linux-aarch64=14 "sysroot_linux-aarch64=$oldest_glibc" patchelf
  [ -e "$arm64_sysroot/lib64/libgcc_s.so.1" ] ||
    cp "$arm64_toolchain"/lib/gcc/aarch64-conda-linux-gnu/*/libgcc_s.so.1 "$arm64_sysroot/lib64/"
  export QEMU_LD_PREFIX="$arm64_sysroot"
}

# Lets `$WINELOADER PROGRAM` run a program for Windows.
use_wine() {
  export WINELOADER=/usr/lib/wine/wine64 WINEPREFIX="$tools/wine" WINEDEBUG="${WINEDEBUG:--all}"
  # Wine would offer to download .NET and a browser, and add entries to the desktop's menus.
  export WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe="
  [ -x "$WINELOADER" ] || install_packages wine64
  [ ! -e "$WINEPREFIX/complete" ] || return 0
  install_mingw
  mkdir -p "$WINEPREFIX"
  "$WINELOADER" wineboot --init </dev/null >"$WINEPREFIX/boot.log" 2>&1
  # Rust's standard library needs this function, which Wine 8.0 lacks.
  local library="$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll"
  [ -e "$library" ] || x86_64-w64-mingw32-gcc -shared -o "$library" -x c - -ladvapi32 <<'END'
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T size) { return RtlGenRandom(data, size); }
END
  touch "$WINEPREFIX/complete"
}

# Puts qemu-system-aarch64 on the PATH. Unpacked, because its installation may remove another version of QEMU's tools.
use_qemu_system() {
  local prefix="$tools/qemu-system" missing
  ! have qemu-system-aarch64 || return 0
  update_private_apt amd64
  missing="$(private_apt amd64 apt-get -o Dir::State::status=/var/lib/dpkg/status --simulate --no-install-recommends \
    install qemu-system-arm | awk '$1 == "Inst" { print $2 }')"
  # shellcheck disable=SC2086 # several names
  unpack_for amd64 "$prefix" $missing
  # shellcheck disable=SC2016 # for the wrapper
  printf '#!/usr/bin/env bash\nroot=%q\n%s\n' "$prefix" \
    'LD_LIBRARY_PATH="$root/usr/lib/x86_64-linux-gnu:$root/lib/x86_64-linux-gnu" exec "$root/usr/bin/qemu-system-aarch64" "$@"' |
    install -D /dev/stdin "$tools/bin/qemu-system-aarch64"
}

# update_private_apt ARCHITECTURE [SOURCE]: fetches lists of packages for `private_apt`, from the machine's sources and
# a further line of sources.list. The machine's own apt learns nothing of them.
update_private_apt() {
  local folder="$tools/apt-$1"
  mkdir -p "$folder/lists/partial"
  { [ ! -e /etc/apt/sources.list ] || cat /etc/apt/sources.list; printf '\n%s\n' "${2:-}"; } >"$folder/sources.list"
  private_apt "$1" apt-get --quiet=2 --error-on=any update >&2
}

# private_apt ARCHITECTURE apt-get|apt-cache ARGUMENT...
private_apt() {
  local folder="$tools/apt-$1"
  "$2" -o "Dir::State::Lists=$folder/lists" -o "Dir::Cache=$folder" -o "Dir::Etc::SourceList=$folder/sources.list" \
    -o Dir::State::status=/dev/null -o "APT::Architecture=$1" -o "APT::Architectures=$1" \
    -o "APT::Sandbox::User=$(id -un)" "${@:3}"
}

# unpack_for ARCHITECTURE FOLDER PACKAGE...: replaces the folder with the .deb files and their contents.
unpack_for() (
  rm -rf "$2"
  mkdir -p "$2"
  cd "$2" || exit
  private_apt "$1" apt-get --quiet=2 download "${@:3}" >&2
  for package in *.deb; do dpkg-deb --extract "$package" .; done
)

install_mingw() {
  have x86_64-w64-mingw32-gcc || install_packages gcc-mingw-w64-x86-64-win32
}

# add_rust_target TRIPLE
add_rust_target() {
  triple="$1"
  [ -d "$(rustc --print target-libdir --target "$triple")" ] || rustup target add "$triple" >&2 || {
    echo "Rust's standard library for $triple is needed (rustup target add $triple)" >&2
    exit 1
  }
}

# conda_environment FOLDER PACKAGE...: installs packages from conda-forge, unless the folder has them.
conda_environment() {
  [ ! -e "$1/complete" ] || return 0
  have micromamba || {
    echo "micromamba is needed, to install from conda-forge: ${*:2}" >&2
    exit 1
  }
  rm -rf "$1"
  micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge "${@:2}" >&2
  touch "$1/complete"
}
