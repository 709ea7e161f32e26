#!/bin/bash
# Writes the Homebrew formula barque.rb beside the client's two tarballs for macOS.
#
# Usage: homebrew.sh DIRECTORY HOMEPAGE URL    URL is where the directory's files will be served
set -euo pipefail

fail() {
  echo "homebrew.sh: $*" >&2
  exit 1
}

[[ $# == 3 ]] || fail "usage: homebrew.sh DIRECTORY HOMEPAGE URL"
homepage=$2 url=${3%/}
for address in "$homepage" "$url"; do
  # It goes into a string of Ruby.
  [[ $address =~ ^(https?|file)://[A-Za-z0-9._~:/%+@-]+$ ]] || fail "$address is not a plain URL"
done
cd "$1"
shopt -s nullglob
tarballs=(barque-client-*-darwin-arm64.tar.gz)
[[ ${#tarballs[@]} == 1 ]] || fail "$1 must have one barque-client-VERSION-darwin-arm64.tar.gz, and has ${#tarballs[@]}"
arm=${tarballs[0]}
name=${arm%-arm64.tar.gz}
intel=$name-amd64.tar.gz version=${name#barque-client-}
[[ -f $intel ]] || fail "$1 has no $intel"

sha256() {
  openssl dgst -sha256 -r "$1" | cut -d ' ' -f 1
}
arm_sha256=$(sha256 "$arm") intel_sha256=$(sha256 "$intel")

# `brew tap` evaluates a formula for Linux too, and rejects it if it has no URL there. So there is no on_macos block.
cat >barque.rb <<FORMULA
class Barque < Formula
  desc "Client for Barque, a container orchestrator with the Kubernetes API"
  homepage "$homepage"
  version "${version%-darwin}"
  license "Apache-2.0"

  if Hardware::CPU.arm?
    url "$url/$arm"
    sha256 "$arm_sha256"
  else
    url "$url/$intel"
    sha256 "$intel_sha256"
  end

  depends_on :macos

  def install
    bin.install "bin/barque"
    doc.install Dir["share/doc/barque/*"]
    generate_completions_from_executable(bin/"barque", "completion")
    system bin/"barque", "generate", "man", man1
  end

  test do
    assert_match version.to_s, shell_output("#{bin}/barque --version")
  end
end
FORMULA
echo "$1/barque.rb"
