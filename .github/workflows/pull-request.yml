# Checks a pull request: lints, tests, and the dependencies with their advisories.
name: Pull request

on:
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-deny && cargo deny --locked check advisories bans licenses sources

  test:
    uses: ./.github/workflows/test.yml
    with:
      command: .ci/run
      timeout-minutes: 150

  macos:
    uses: ./.github/workflows/macos.yml
