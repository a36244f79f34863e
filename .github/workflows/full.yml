name: Full CI

on:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * *"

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
            only: format,clippy,features,scripts,dependencies,docs,api
          - name: platforms
            only: macos,playground,newest-sqlite,windows
          - name: tests
            only: test
          - name: conformance
            only: threads,processes,simulation,fresh-seeds,operators,mutants,search
          - name: engines and releases
            only: backends,programs,archives,upgrades
          - name: rivals and benchmarks
            only: rivals,benchmarks
          - name: packages and demos
            only: packages,demos
    uses: ./.github/workflows/steps.yml
    with:
      arguments: --full --only ${{ matrix.only }}
