# Runs a command of the gate, as root, on a machine that has what the tests need.
name: Test

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      timeout-minutes:
        type: number
        required: true

permissions:
  contents: read

jobs:
  # The runner's image has Docker, and a Chromium that is not Ubuntu's snap.
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.timeout-minutes }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The tests of compatibility read and build earlier releases.
          fetch-depth: 0
      - name: Install the oldest supported Rust
        run: |
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$rust" --profile minimal --component clippy,rustfmt
          rustup default "$rust"
      - name: Install micromamba, for mdBook, cargo-deny, Traefik, OpenTofu, Argo CD and rclone
        uses: mamba-org/setup-micromamba@v2
      - name: Load WireGuard, and install Debian's keys for PostgreSQL's image
        run: |
          sudo modprobe wireguard
          sh tests/tools/packages.sh debian-archive-keyring
      - name: Fetch Kubernetes' fixtures
        working-directory: ${{ runner.temp }}
        run: |
          roundtrip=staging/src/k8s.io/api/testdata/HEAD rbac=plugin/pkg/auth/authorizer/rbac/bootstrappolicy/testdata
          git clone --depth 1 --branch v1.36.0 --filter blob:none --sparse https://github.com/kubernetes/kubernetes
          git -C kubernetes sparse-checkout set api/discovery api/openapi-spec "$roundtrip" "$rbac"
          mkdir upstream
          mv kubernetes/api/discovery upstream/discovery
          mv kubernetes/api/openapi-spec upstream/openapi
          mv "kubernetes/$roundtrip" upstream/roundtrip
          mv "kubernetes/$rbac" upstream/rbac
      - name: Lint and test, as root for the test hosts
        env:
          COMMAND: ${{ inputs.command }}
        run: >-
          sudo env "PATH=$PATH" "HOME=$HOME" "BARQUE_UPSTREAM=$RUNNER_TEMP/upstream"
          DEBIAN_MIRROR=http://deb.debian.org/debian CI=true sh -c "$COMMAND"
