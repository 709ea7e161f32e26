#!/usr/bin/env bash
# Unpacks a revision to DIRECTORY/source, so that it builds on today's compiled dependencies.
#
# Usage, from the root of the workspace: release-source.sh REVISION DIRECTORY
set -euo pipefail
revision=$1 source=$2/source
git cat-file -e "$revision^{commit}" || { echo "$revision is not in this clone: fetch the full history, or set REV" >&2; exit 1; }

if [ ! -d "$source" ]; then
  mkdir -p "$source.part"
  git archive "$revision" | tar -x -m -C "$source.part"
  # Cargo would take the members of two workspaces for the same. The path of this wrapper keeps them apart.
  ln -sf /usr/bin/env "$2/env"
  mv "$source.part" "$source"
fi

# The program, with today's profiles, which end Cargo.toml. The revision's own crates get no overrides: it may lack some.
{
  git show "$revision:Cargo.toml" | sed -E '/^\[profile\./,$d; s|^members = \[("src[^"]*").*|members = [\1, "today"]|'
  sed -n '/^barque-/d; /^\[profile\./,$p' Cargo.toml
} >"$source/Cargo.toml"

# A compiled dependency is shared only if it has the same version and features. A member that is never compiled asks
# for today's features, and today's lock file has the versions. Cargo adds those that only the revision needs.
dependencies() {
  sed -n '/^barque-/d; /^\[workspace.dependencies]/,/^\[/{/^[a-z]/p}' "$1"
}
mkdir -p "$source/today/src"
touch "$source/today/src/lib.rs"
{
  printf '%s\n' '[package]' 'name = "today"' 'edition = "2024"' '[lints]' '[dependencies]'
  # Not another version of what the revision has: two of them can conflict.
  awk -F '"' '{ split($1, words, " "); name = words[1] } NR == FNR { old[name] = $2; next } !(name in old) || old[name] == $2' \
    <(dependencies "$source/Cargo.toml") <(dependencies Cargo.toml)
} >"$source/today/Cargo.toml"
cp Cargo.lock "$source/Cargo.lock"
cargo metadata --format-version 1 --filter-platform host-tuple --manifest-path "$source/Cargo.toml" >/dev/null
