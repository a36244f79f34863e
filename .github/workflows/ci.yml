name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: lints
            only: format,clippy,scripts,dependencies,docs,api
          - name: tests
            only: test
          - name: conformance
            only: simulation,fresh-seeds,operators
          - name: releases
            only: programs,archives
    uses: ./.github/workflows/steps.yml
    with:
      arguments: --only ${{ matrix.only }}
