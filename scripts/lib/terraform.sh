# shellcheck shell=bash
# Terraform, OpenTofu and the AWS provider (1 GB), from conda-forge. Sourced after tools.sh.

# The programs are in bin/, and plugins/ is the argument of `init -plugin-dir`.
terraform_dir="${tools:?}/terraform"
# Terraform would ask its maker for news at each start.
export CHECKPOINT_DISABLE=1

# install_terraform: returns 1 without micromamba, and exits if the installation fails.
install_terraform() {
  local packages=(terraform=1.15.5 opentofu=1.11.5 terraform-provider-aws=6.46.0) lock
  mkdir -p "$tools"
  exec {lock}>"$terraform_dir.lock"
  flock "$lock"
  if [ "$(cat "$terraform_dir/stamp" 2>/dev/null)" != "${packages[*]}" ] && have micromamba; then
    rm -rf "$terraform_dir"
    micromamba create --yes --quiet --prefix "$terraform_dir" --override-channels --channel conda-forge "${packages[@]}" >&2 || exit
    echo "${packages[*]}" >"$terraform_dir/stamp"
  fi
  exec {lock}>&-
  [ "$(cat "$terraform_dir/stamp" 2>/dev/null)" = "${packages[*]}" ]
}
