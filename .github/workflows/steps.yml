# Runs some steps of `cargo xtask ci` as one job of another workflow.
name: Steps

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of .ci/run
        required: true
        type: string

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # The version is pinned, because warnings are errors and the API check reads rustdoc's unstable JSON.
      image: rust:1.100-bookworm
      # The tests create network namespaces and mount small disks.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/run ${{ inputs.arguments }}
