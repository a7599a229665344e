# shellcheck shell=bash
# Builds the binary and the library of a release, and checks that they run on old systems. Sourced after scripts/lib/tools.sh.

. scripts/lib/cross.sh

# Debian's name of each architecture, which images use too, and the kernel's name.
# shellcheck disable=SC2034 # for the scripts that source this file
declare -A machines=([amd64]=x86_64 [arm64]=aarch64)
toolchain="${tools:?}/glibc-$oldest_glibc"
build_folder="${target:?}/package-build"
remap_paths="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo"
cargo_options=(--release --locked --target-dir "$build_folder")
# shellcheck disable=SC2034 # for the scripts that source this file
sysroot="$toolchain/x86_64-conda-linux-gnu/sysroot"

# Installs a C compiler that links against the oldest glibc.
install_toolchain() {
  conda_environment "$toolchain" gcc_linux-64=14 "sysroot_linux-64=$oldest_glibc" patchelf
}

# build_binary FILE PROFILE: builds with profile-guided optimization.
build_binary() {
  compile "use=$2"
  install -m 755 "$build_folder/release/conclave" "$1"
  # This linker adds its own folder to the search path. Whoever could create that folder on a node would run code there.
  "$toolchain/bin/patchelf" --remove-rpath "$1"
}

# build_pkcs11_library FILE
build_pkcs11_library() {
  install_toolchain
  build_for_oldest_glibc --package conclave-pkcs11
  install -m 644 "$build_folder/release/libconclave_pkcs11.so" "$1"
  "$toolchain/bin/patchelf" --remove-rpath "$1"
}

# build_for_arm64 BINARY LIBRARY: builds without a profile, because the training would have to run on that processor.
build_for_arm64() (
  use_arm64
  have make || install_packages make
  export CARGO_ENCODED_RUSTFLAGS="$remap_paths"
  cargo build "${cargo_options[@]}" --target "$triple" --package conclave-cli --features jemalloc
  cargo build "${cargo_options[@]}" --target "$triple" --package conclave-pkcs11
  install -m 755 "$build_folder/$triple/release/conclave" "$1"
  install -m 644 "$build_folder/$triple/release/libconclave_pkcs11.so" "$2"
  "$arm64_toolchain/bin/patchelf" --remove-rpath "$1" "$2"
)

# record_profile FILE: counts the branches that the nodes take under scripts/packaging/training.
record_profile() {
  local counts="$build_folder/counts" llvm
  llvm="$(llvm_tools)"
  compile "generate=$counts"
  rm -rf "$counts"
  scripts/packaging/training "$build_folder/release/conclave" >&2
  "$llvm/llvm-profdata" merge --output "$1" "$counts"/*.profraw
}

# compile generate=FOLDER|use=PROFILE
compile() {
  local wrapper="$PWD/scripts/packaging/guided-rustc" crates
  install_toolchain
  # jemalloc needs make.
  have make || install_packages make
  # Cargo does not see the flags of a wrapper, and would keep the crates of the other phase.
  mapfile -t crates < <("$wrapper" --packages)
  cargo clean --quiet "${cargo_options[@]}" "${crates[@]/#/--package=}"
  RUSTC_WRAPPER="$wrapper" CONCLAVE_PROFILE="$1" build_for_oldest_glibc --package conclave-cli --features jemalloc
}

# build_for_oldest_glibc CARGO_OPTION...
build_for_oldest_glibc() {
  local prefix="$toolchain/bin/x86_64-conda-linux-gnu"
  # The two settings of the compiler must agree: the C dependencies choose their symbols by its headers.
  CC="$prefix-gcc" AR="$prefix-ar" CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER="$prefix-gcc" \
    CARGO_ENCODED_RUSTFLAGS="$remap_paths" cargo build "${cargo_options[@]}" "$@"
}

# architecture_of FILE: prints amd64 or arm64, or fails.
architecture_of() {
  case "$(readelf --file-header "$1" 2>/dev/null)" in
    *X86-64*) echo amd64 ;;
    *AArch64*) echo arm64 ;;
    *) return 1 ;;
  esac
}

# choose_emulator ARCHITECTURE: sets $emulator to the words that go before a program of that architecture.
# shellcheck disable=SC2034 # for the scripts that source this file
choose_emulator() {
  emulator=()
  [ "$1" = arm64 ] || return 0
  use_qemu_user
  # QEMU's default processor authenticates pointers, which is slow to emulate.
  emulator=("$(command -v qemu-aarch64)" -cpu neoverse-n1 -L "$arm64_sysroot")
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
  if [[ "$(readelf --wide --section-headers "$1")" == *__llvm_prf* ]]; then
    echo "the binary counts its branches, and would write the counts to a file"
  fi
  if [ "$(architecture_of "$1")" = arm64 ]; then
    readelf --wide --segments "$1" | awk '$1 == "LOAD" && $NF !~ /0000$/ { is_unaligned = 1 }
      END { if (is_unaligned) print "the binary is not aligned for pages of 64 KiB" }'
  fi
  sed -nE 's/.*\((RPATH|RUNPATH)\).*\[(.*)\]/the binary searches for libraries in \2/p' <<<"$dynamic"
  sed -nE '/\[(lib(c|m|dl|rt|pthread|gcc_s)|ld-linux-(x86-64|aarch64))\.so/d
    s/.*\(NEEDED\).*\[(.*)\]/the binary needs \1, which the packages do not provide/p' <<<"$dynamic"
}
