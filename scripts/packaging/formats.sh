# shellcheck shell=bash disable=SC2154 # scripts/package sets the variables
# The package formats. Each function make_FORMAT packs the folder $work/payload of one architecture into a file
# in $finished.

summary="Highly available key management service"
description="Conclave keeps encryption keys on three or five machines, speaks the protocol
of AWS KMS, and writes every key operation to an audit log. The package has
the node, the agent, the command-line client and a PKCS#11 library."
maintainer="${CONCLAVE_MAINTAINER:-The Conclave maintainers <maintainers@conclave.invalid>}"

# install_tools_for FORMAT
install_tools_for() {
  case "$1" in
    rpm) have rpmbuild || install_packages rpm ;;
    image) [ -d /usr/share/ca-certificates/mozilla ] || install_packages ca-certificates ;;
  esac
}

# copy_payload FOLDER: the formats are made at the same time, and a new hard link would make tar see a changed file.
copy_payload() {
  mkdir -p "$(dirname "$1")"
  cp --archive "$work/payload" "$1"
}

# The version for dpkg and rpm. Both sort 1.2.3~dev before 1.2.3, so that the release replaces a development build.
package_version() { echo "${version/-/\~}"; }

# Debian and Ubuntu restart services after upgrades with needrestart, and RHEL has the program in EPEL.
add_needrestart_rule() {
  install -D -m 644 scripts/packaging/files/needrestart.conf "$1/etc/needrestart/conf.d/conclave.conf"
}

make_deb() {
  local root="$work/deb" size_kib
  copy_payload "$root/usr"
  add_needrestart_rule "$root"
  mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
  mv "$root"/usr/share/doc/conclave/{LICENSE,copyright}
  size_kib="$(find "$root" -type f -printf '%s\n' | awk '{ sum += $1 } END { print int(sum / 1024) }')"
  mkdir "$root/DEBIAN"
  (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
  echo /etc/needrestart/conf.d/conclave.conf >"$root/DEBIAN/conffiles"
  cat >"$root/DEBIAN/control" <<END
Package: conclave
Version: $(package_version)-$revision
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $size_kib
Depends: libc6 (>= $glibc), libgcc-s1 | libgcc1, passwd
Suggests: ca-certificates
Section: admin
Priority: optional
Description: $summary
 ${description//$'\n'/$'\n' }
END
  add_deb_script postinst configure /usr/lib/conclave/setup
  add_deb_script prerm remove /usr/lib/conclave/before-removal
  add_deb_script postrm remove '[ ! -d /run/systemd/system ] || systemctl daemon-reload'
  dpkg-deb --root-owner-group -Zgzip "-z$gzip_level" --build "$root" \
    "$finished/conclave_$(package_version)-${revision}_$architecture.deb" >/dev/null
}

# add_deb_script NAME ACTION COMMAND
add_deb_script() {
  install -m 755 /dev/stdin "$work/deb/DEBIAN/$1" <<END
#!/bin/sh
set -e
if [ "\$1" = $2 ]; then
  $3
fi
END
}

make_rpm() {
  local root="$work/rpm/root"
  copy_payload "$root/usr"
  add_needrestart_rule "$root"
  # The argument of a scriptlet is the number of versions that stay installed: 0 at a removal.
  cat >"$work/rpm/conclave.spec" <<END
Name: conclave
Version: $(package_version)
Release: $revision
Summary: $summary
License: Apache-2.0
Packager: $maintainer
Requires(post): /usr/sbin/useradd, /usr/sbin/groupadd, coreutils

%description
$description

%post
/usr/lib/conclave/setup

%preun
[ "\$1" != 0 ] || /usr/lib/conclave/before-removal

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files
%defattr(-,root,root,-)
%config(noreplace) /etc/needrestart/conf.d/conclave.conf
/usr/bin/conclave
/usr/lib/conclave
/usr/lib/systemd/system/*
/usr/share/conclave
/usr/share/p11-kit/modules/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/man/man1/*
%doc /usr/share/doc/conclave
END
  rpmbuild --quiet -bb --target "$machine-linux" --buildroot "$root" --dbpath "$work/rpm/database" \
    --define "_topdir $work/rpm" --define "_binary_payload w$gzip_level.gzdio" --define '_build_id_links none' \
    --define '_buildhost localhost' --define 'use_source_date_epoch_as_buildtime 1' \
    --define 'clamp_mtime_to_source_date_epoch 1' "$work/rpm/conclave.spec" >/dev/null
  mv "$work/rpm/RPMS/$machine"/*.rpm "$finished/"
}

# The tar file is made for /usr/local.
make_tar() {
  local name="conclave-$version"
  copy_payload "$work/tar/$name"
  sed -i 's|/usr/bin/conclave|/usr/local/bin/conclave|' "$work/tar/$name"/lib/systemd/system/*
  sed -i 's|/usr/lib/|/usr/local/lib/|' "$work/tar/$name"/share/p11-kit/modules/*
  sed -i 's|file:///usr/share/|file:///usr/local/share/|' "$work/tar/$name"/share/conclave/*.yml
  pack_reproducibly "$work/tar" "$name" >"$finished/$name-linux-$machine.tar.gz"
}

# The manual alone, which is the same for all architectures.
make_book() {
  local name="conclave-$version-manual"
  [ "$architecture" = "${architectures[0]}" ] || return 0
  cp --archive "$work/payload/share/doc/conclave" "$work/$name"
  pack_reproducibly "$work" "$name" >"$finished/$name.tar.gz"
}

# copy_chart PARENT: the pods of the copy run only where the image of the same build runs.
copy_chart() {
  local names="${architectures[*]}"
  cp --recursive --no-preserve=mode scripts/packaging/helm/conclave "$1/"
  sed -i "s/^  architectures: .*/  architectures: [${names// /, }]/" "$1/conclave/values.yaml"
}

# The file has the name and the layout that `helm package` gives it.
make_chart() {
  mkdir "$scratch/chart"
  copy_chart "$scratch/chart"
  pack_reproducibly "$scratch/chart" conclave >"$finished/conclave-$version.tgz"
}

# pack_reproducibly PARENT NAME: prints a compressed tar file of the folder.
pack_reproducibly() {
  tar --create --directory "$1" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$2" |
    gzip --no-name "-$gzip_level"
}

# Only fills $work/image, for `join_images`. The public CAs come from the Debian package of this machine.
make_image() {
  local root="$work/image"
  mkdir -p "$root"/{usr/{bin,"lib/$machine-linux-gnu",share/conclave},etc/ssl/certs,var/lib/dpkg/status.d}
  cp --archive "$work/payload/bin/conclave" "$root/usr/bin/"
  cp "$work"/payload/share/conclave/{conclave.toml,crates.txt,licenses.txt} LICENSE "$root/usr/share/conclave/"
  ln -s usr/lib "$root/"
  # All libraries of glibc, because a PKCS#11 module may need more of them than the binary does.
  "add_libraries_for_$architecture" "$root"
  # Not the bundle in /etc, which includes the private CAs of this machine.
  awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
  # Vulnerability scanners read this file and status.d, as in distroless images.
  cp /etc/os-release "$root/etc/"
  record_installed_package "$root" ca-certificates
}

# add_libraries_for_amd64 ROOT: takes the libraries of this machine.
add_libraries_for_amd64() {
  local library
  for library in $(dpkg-query --listfiles libc6:amd64 libgcc-s1:amd64 | grep -E '/x86_64-linux-gnu/[^/]+\.so\.[0-9]+$'); do
    cp "$library" "$1/usr/lib/x86_64-linux-gnu/"
  done
  mkdir "$1/usr/lib64"
  ln -s usr/lib64 "$1/"
  ln -s ../lib/x86_64-linux-gnu/ld-linux-x86-64.so.2 "$1/usr/lib64/"
  record_installed_package "$1" libc6:amd64
  record_installed_package "$1" libgcc-s1:amd64
}

# add_libraries_for_arm64 ROOT: downloads the newest libraries of this machine's Debian release.
add_libraries_for_arm64() {
  local debian="$work/debian" package
  update_private_apt arm64
  unpack_for arm64 "$debian" libc6 libgcc-s1
  find "$debian" -regex '.*/aarch64-linux-gnu/[^/]+\.so\.[0-9]+' -exec cp -t "$1/usr/lib/aarch64-linux-gnu" {} +
  ln -s aarch64-linux-gnu/ld-linux-aarch64.so.1 "$1/usr/lib/"
  for package in libc6 libgcc-s1; do
    dpkg-deb --field "$debian/$package"_*.deb | sed '1a Status: install ok installed' | record_package "$1" "$package"
  done
}

# record_installed_package ROOT PACKAGE
record_installed_package() {
  dpkg-query --status "$2" | record_package "$1" "${2%:*}"
}

# record_package ROOT NAME: adds the status on the standard input, and the licence, which all architectures share.
record_package() {
  cat >"$1/var/lib/dpkg/status.d/$2"
  install -D -m 644 -t "$1/usr/share/doc/$2" "/usr/share/doc/$2/copyright"
}

join_images() {
  local name variants=()
  for name in "${architectures[@]}"; do variants+=("$name:${commits[$name]}:$scratch/$name/image"); done
  python3 scripts/packaging/image.py "$version" "$gzip_level" "$finished/conclave-$version-image.tar" "${variants[@]}"
}
