# A tag such as v1.2.3 builds a draft release. No job has a signing key: docs/CONTRIBUTING.md says how a maintainer
# signs and publishes the draft.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  clients:
    strategy:
      matrix:
        system: [macos-15, windows-2025]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      # The program embeds text files, which must have the same bytes on every system.
      - run: git config --global core.autocrlf false && git config --global core.longpaths true
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: cargo test --locked --package conclave-platform
      - run: python scripts/packaging/client
      - uses: actions/upload-artifact@v7
        with:
          name: client-${{ matrix.system }}
          path: target/clients
          if-no-files-found: error

  packages:
    needs: clients
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The image takes its libraries from Debian, and its test enters namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    env:
      # The checkout belongs to the runner's user, and git refuses that for root.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: apt-get update && apt-get install -y --no-install-recommends python3-venv libc6 libgcc-s1 ca-certificates
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/download-artifact@v8
        with:
          pattern: client-*
          merge-multiple: true
          path: target/clients
      - run: scripts/package --arch all --include target/clients deb rpm tar image book
      - run: scripts/packaging/tests/payloads target/packages
      - name: Print the digest that the signer compares
        run: sha256sum target/packages/SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  # The only job that may write. It runs no code of the project or its dependencies.
  draft:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
      - run: sha256sum --check --strict SHA256SUMS
      - run: >-
          gh release create "$GITHUB_REF_NAME" ./* --draft --verify-tag --title "Conclave ${GITHUB_REF_NAME#v}"
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
