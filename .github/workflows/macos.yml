# Tests the client on both kinds of Mac, and packages it.
name: macOS

on:
  workflow_call:

permissions:
  contents: read

jobs:
  client:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      # Otherwise the C compiler builds for the runner's version.
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the oldest supported Rust
        run: |
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$rust" --profile minimal
          rustup default "$rust"
      - run: cargo test --locked -p barque-client
      - run: make dist-client
      - name: Run the packaged client
        run: |
          tar -xzf dist/client/*.tar.gz -C "$RUNNER_TEMP" --strip-components=1
          "$RUNNER_TEMP/bin/barque" --version | grep -F "(${GITHUB_SHA::12}) client"
      - uses: actions/upload-artifact@v6
        with:
          name: client-${{ runner.arch }}
          path: dist/client/barque*
          if-no-files-found: error
