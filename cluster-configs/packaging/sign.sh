#!/bin/bash
# Signs the files of a release with OpenPGP. Each barque* file and SHA256SUMS get a detached signature, FILE.asc.
# RPMs also get an embedded one, for dnf. That changes them, so SHA256SUMS is written anew. The public key becomes signing-key.asc.
#
# Usage: sign.sh DIRECTORY
#   SIGNING_KEY         the secret key, as `gpg --armor --export-secret-keys` prints it
#   SIGNING_PASSPHRASE  its passphrase, if it has one
set -euo pipefail
export LC_ALL=C
shopt -s nullglob

fail() {
  echo "sign.sh: $*" >&2
  exit 1
}

[[ $# == 1 ]] || fail "usage: sign.sh DIRECTORY"
[[ -n ${SIGNING_KEY:-} ]] || fail "SIGNING_KEY is not set"
cd "$1"
files=() rpms=(barque*.rpm)
for file in barque*; do
  [[ $file == *.asc ]] || files+=("$file")
done
((${#files[@]})) || fail "$1 has no packages"
((${#rpms[@]} == 0)) || command -v rpmsign >/dev/null || fail "rpmsign is missing: install the package rpm"

# A keyring of its own, so that no other key can sign, and this one is not left behind.
GNUPGHOME=$(mktemp -d)
export GNUPGHOME
trap 'gpgconf --kill all; rm -rf "$GNUPGHOME"' EXIT
printf '%s\n' "${SIGNING_PASSPHRASE:-}" >"$GNUPGHOME/passphrase"
printf '%s\n' batch yes quiet 'pinentry-mode loopback' "passphrase-file $GNUPGHOME/passphrase" >"$GNUPGHOME/gpg.conf"
printf '%s\n' "$SIGNING_KEY" | gpg --import || fail "SIGNING_KEY is not an OpenPGP key"
unset SIGNING_KEY SIGNING_PASSPHRASE
fingerprint=$(gpg --with-colons --list-secret-keys | awk -F : 'previous == "sec" { print $10 } { previous = $1 }')
[[ $fingerprint =~ ^[0-9A-F]+$ ]] || fail "SIGNING_KEY must have exactly one secret key"
gpg --sign </dev/null >/dev/null || fail "the key cannot sign: check SIGNING_PASSPHRASE and the key's expiry"
gpg --armor --export "$fingerprint" >signing-key.asc
gpg --export "$fingerprint" >"$GNUPGHOME/public.gpg"

for file in "${rpms[@]}"; do
  rpmsign --addsign -D "__gpg $(command -v gpg)" -D "_gpg_name $fingerprint" -D "_gpg_digest_algo sha256" "$file" >/dev/null
  rpmkeys --dbpath "$GNUPGHOME/rpm" --import signing-key.asc
  [[ $(rpmkeys --dbpath "$GNUPGHOME/rpm" --checksig "$file") == *'signatures OK' ]] || fail "rpm rejects the signature of $file: use an RSA key"
done
sha256sum "${files[@]}" >SHA256SUMS
for file in "${files[@]}" SHA256SUMS; do
  gpg --armor --detach-sign --output "$file.asc" "$file"
  gpgv --quiet --keyring "$GNUPGHOME/public.gpg" "$file.asc" "$file" 2>/dev/null || fail "the signature of $file does not verify"
done
echo "signed with the key $fingerprint"
