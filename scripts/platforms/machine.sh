# shellcheck shell=bash
# An emulated arm64 machine with a real kernel and no network. Sourced after scripts/lib/cross.sh.
#
# qemu-user is not enough: it has the host's page size, and lacks `memfd_secret` and `pwritev2`.

guest_packages="${tools:?}/arm64-guest"
# The drivers of the disk, each after those that it needs.
guest_modules=(virtio_mmio virtio_blk crc16 crc32c_generic mbcache jbd2 ext4)

install_guest_packages() {
  [ ! -e "$guest_packages/complete" ] || return 0
  local release mirror kernel
  release="$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)"
  update_private_apt arm64
  # Debian 12 has this kernel only as a backport.
  if ! private_apt arm64 apt-cache show linux-image-arm64-16k >/dev/null 2>&1; then
    # shellcheck disable=SC2016 # a field of apt
    mirror="$(private_apt arm64 apt-get indextargets --format '$(REPO_URI)' "Codename: $release" 'Label: Debian' | sed -n 1p)"
    update_private_apt arm64 "deb $mirror $release-backports main"
  fi
  kernel="$(private_apt arm64 apt-cache depends linux-image-arm64-16k | grep -oP 'Depends: \Klinux-image-\S+')"
  unpack_for arm64 "$guest_packages" "$kernel" busybox-static libc6 libgcc-s1
  touch "$guest_packages/complete"
}

# write_initrd BINARY FOLDER
write_initrd() {
  local root="$2/root" module
  mkdir -p "$root"/{bin,lib,modules,proc,sys,dev,tmp,disk}
  install "$1" "$root/bin/conclave"
  install -t "$root" scripts/platforms/guest/{init,restore}
  find "$guest_packages" -path '*/bin/busybox' -exec cp -t "$root/bin" {} +
  ln -s busybox "$root/bin/sh"
  find "$guest_packages" -regex '.*/aarch64-linux-gnu/[^/]+\.so\.[0-9]+' -exec cp -t "$root/lib" {} +
  # A driver without a file is built into the kernel.
  for module in "${guest_modules[@]}"; do
    find "$guest_packages" -name "$module.ko*" -exec cp -t "$root/modules" {} \; -printf '%f\n'
  done >"$root/modules/order"
  (cd "$root" && find . | cpio --quiet --create --format newc --owner 0:0) >"$2/initrd"
}

# run_on_arm64_kernel BINARY FILES FOLDER: runs guest/restore on a disk with FILES. The machine's files go into FOLDER.
run_on_arm64_kernel() {
  local PATH="$PATH:/usr/sbin"
  { have cpio && have mkfs.ext4; } || install_packages cpio e2fsprogs
  use_qemu_system
  install_guest_packages
  write_initrd "$1" "$3"
  truncate --size 8G "$3/disk"
  mkfs.ext4 -q -d "$2" "$3/disk"
  timeout --foreground 900 qemu-system-aarch64 -machine virt -cpu neoverse-n1 -smp 2 -m 2G -nic none -nographic -no-reboot \
    -drive "file=$3/disk,format=raw,if=none,id=disk" -device virtio-blk-device,drive=disk \
    -kernel "$guest_packages"/boot/vmlinuz-* -initrd "$3/initrd" -append 'quiet panic=-1' </dev/null | tee "$3/console"
  # QEMU's exit code says nothing about the guest.
  grep -q '^The guest has passed' "$3/console"
}
