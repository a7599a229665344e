# shellcheck shell=bash
# Builds the binary of a release, and checks that it runs on old systems. Sourced after scripts/lib/tools.sh.

# The C library of RHEL 8.
oldest_glibc=2.28
toolchain="${tools:?}/glibc-$oldest_glibc"
# shellcheck disable=SC2034 # for the scripts that source this file
sysroot="$toolchain/x86_64-conda-linux-gnu/sysroot"

# Installs a C compiler that links against the oldest glibc.
install_toolchain() {
  [ ! -e "$toolchain/complete" ] || return 0
  have micromamba || {
    echo "micromamba is needed, to install a compiler for glibc $oldest_glibc from conda-forge." >&2
    exit 1
  }
  rm -rf "$toolchain"
  micromamba create --quiet --yes --prefix "$toolchain" --override-channels --channel conda-forge \
    gcc_linux-64=14 "sysroot_linux-64=$oldest_glibc" patchelf >&2
  touch "$toolchain/complete"
}

# build_binary FILE
build_binary() {
  local prefix="$toolchain/bin/x86_64-conda-linux-gnu" folder="${target:?}/package-build"
  install_toolchain
  # jemalloc needs make.
  have make || install_packages make
  # The two settings of the compiler must agree: the C dependencies choose their symbols by its headers.
  CC="$prefix-gcc" AR="$prefix-ar" CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER="$prefix-gcc" \
    CARGO_ENCODED_RUSTFLAGS="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo" \
    cargo build --release --locked --target-dir "$folder" --package conclave-cli --features jemalloc
  install -m 755 "$folder/release/conclave" "$1"
  # This linker adds its own folder to the search path. Whoever could create that folder on a node would run code there.
  "$toolchain/bin/patchelf" --remove-rpath "$1"
}

# needed_glibc FILE: prints the newest version among the binary's glibc symbols.
needed_glibc() {
  readelf --wide --version-info "$1" | grep -oP 'Name: GLIBC_\K[0-9.]+' | sort --version-sort | tail -n 1
}

# portability_problems FILE: prints each reason why the binary is unfit for a release.
portability_problems() {
  local glibc dynamic
  glibc="$(needed_glibc "$1")"
  dynamic="$(readelf --wide --dynamic "$1")"
  if [ "$(printf '%s\n' "$glibc" "$oldest_glibc" | sort --version-sort | tail -n 1)" != "$oldest_glibc" ]; then
    echo "the binary needs glibc $glibc, and so does not run with glibc $oldest_glibc"
  fi
  sed -nE 's/.*\((RPATH|RUNPATH)\).*\[(.*)\]/the binary searches for libraries in \2/p' <<<"$dynamic"
  sed -nE '/\[(lib(c|m|dl|rt|pthread|gcc_s)|ld-linux-x86-64)\.so/d
    s/.*\(NEEDED\).*\[(.*)\]/the binary needs \1, which the packages do not provide/p' <<<"$dynamic"
}
