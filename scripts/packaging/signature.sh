# shellcheck shell=bash disable=SC2154 # scripts/package sets the variables
# Signs the checksums of the packages. docs/guides/install.md has the commands that verify them.

# A signature that the same key has made for another purpose, such as a commit, does not count.
signature_namespace=conclave-packages

# sign_packages FOLDER: writes SHA256SUMS.sig with $signing_key, if all listed files match their sums.
sign_packages() (
  [ -s "$1/SHA256SUMS" ] || fail "$1 has no SHA256SUMS"
  cd "$1" || exit
  sha256sum --check --quiet --strict SHA256SUMS >&2 || fail "the files in $1 do not match SHA256SUMS, so nothing is signed"
  # ssh-keygen would ask before it overwrites a signature, and a failure must leave the earlier one.
  signature="$(ssh-keygen -Y sign -f "$signing_key" -n "$signature_namespace" - <SHA256SUMS)" ||
    fail "cannot sign with $signing_key"
  echo "$signature" >SHA256SUMS.sig
  echo "$1/SHA256SUMS.sig"
)
