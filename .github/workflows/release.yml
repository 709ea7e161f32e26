# Publishes the packages of a version tag that passes `make check`. Started by hand, it only builds and checks them.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/test.yml
    with:
      command: make check

  package:
    needs: check
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        if: github.ref_type == 'tag'
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build on Debian 12
        run: |
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          docker run --rm -e CI -v "$PWD:/src" -w /src "rust:$rust-bookworm" \
            sh -ec 'git config --global safe.directory /src; make dist'
      - name: Install the package and start a cluster on each distribution
        run: |
          for image in debian:12 debian:stable ubuntu:22.04 ubuntu:24.04 ubuntu:latest almalinux:9; do
            docker run --rm --init -e COMMIT="${GITHUB_SHA::12}" -v "$PWD/dist:/dist:ro" "$image" sh -ec '
              if command -v dpkg; then dpkg -i /dist/*.deb; else rpm -i /dist/*.rpm; fi
              barque --version | grep -F "($COMMIT)"
              barque dev --dir /tmp/cluster --agents 0 --simulated-nodes 1 --run "barque cluster status"'
          done
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ runner.arch }}
          path: dist/barque*
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          sha256sum barque* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" barque* SHA256SUMS --verify-tag --prerelease="$PRERELEASE" \
            --notes "Before upgrading, read the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
