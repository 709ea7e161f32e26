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
      # The most that a hosted runner allows. Without a cache, two fast cores need almost half of it.
      timeout-minutes: 360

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

  macos:
    uses: ./.github/workflows/macos.yml

  publish:
    if: github.event_name == 'push'
    needs: [package, macos]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      HAS_KEY: ${{ secrets.SIGNING_KEY != '' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
          path: dist
      - name: Write the Homebrew formula and the checksums
        run: |
          homepage=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY
          cluster-configs/packaging/homebrew.sh dist "$homepage" "$homepage/releases/download/$GITHUB_REF_NAME"
          cd dist
          sha256sum barque* >SHA256SUMS
      - name: Install rpmsign
        if: env.HAS_KEY == 'true'
        run: sh tests/tools/packages.sh rpm
      - name: Sign the packages and the checksums
        if: env.HAS_KEY == 'true'
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
          SIGNING_PASSPHRASE: ${{ secrets.SIGNING_PASSPHRASE }}
        run: cluster-configs/packaging/sign.sh dist
      - name: Warn of an unsigned release
        if: env.HAS_KEY != 'true'
        run: echo "::warning::The release is not signed, because the secret SIGNING_KEY is not set."
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease="$PRERELEASE" \
            --notes "Before upgrading, read the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
