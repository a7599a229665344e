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
