# All checks are in .ci/run, so that any machine can run them.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The checks install Debian's packages, and the fault tests mount disks and enter namespaces.
    # A fixed version of Rust keeps a new lint from failing an unchanged commit.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: .ci/run
        env:
          # The checkout belongs to the runner's user, and git refuses that for root.
          GIT_CONFIG_COUNT: "1"
          GIT_CONFIG_KEY_0: safe.directory
          GIT_CONFIG_VALUE_0: "*"
