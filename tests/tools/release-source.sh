#!/usr/bin/env bash
# Unpacks a revision to DIRECTORY/source, so that it builds on today's compiled dependencies.
#
# Usage, from the root of the workspace: release-source.sh REVISION DIRECTORY
set -euo pipefail
revision=$1 source=$2/source
git cat-file -e "$revision^{commit}" || { echo "$revision is not in this clone: fetch the full history, or set REV" >&2; exit 1; }

if [ ! -d "$source" ]; then
  mkdir -p "$source.part"
  # Without the other tests named `it`: `--test it` would build them, and `--package` would change features.
  git archive "$revision" -- . ':!*/tests/it/*' ':!*/tests/it.rs' | tar -x -m -C "$source.part"
  # Cargo would take the members of two workspaces for the same. The path of this wrapper keeps them apart.
  ln -sf /usr/bin/env "$2/env"
  mv "$source.part" "$source"
fi

# Today's profiles, which end Cargo.toml. The revision's own crates get no overrides: it may lack some.
{
  git show "$revision:Cargo.toml" | sed '/^\[profile\./,$d'
  sed -n '/^barque-/d; /^\[profile\./,$p' Cargo.toml
} >"$source/Cargo.toml"

# Newer dependencies turn on features of older ones. A member that is never compiled asks for them.
dependencies() {
  sed -n '/^barque-/d; /^\[workspace.dependencies]/,/^\[/{/^[a-z]/p}' "$1"
}
newer=$(awk 'NR == FNR { old[$1]; next } !($1 in old)' <(dependencies "$source/Cargo.toml") <(dependencies Cargo.toml))
if [ -n "$newer" ]; then
  member=$source/src/newer-dependencies
  mkdir -p "$member/src"
  touch "$member/src/lib.rs"
  printf '%s\n' '[package]' 'name = "newer-dependencies"' 'edition = "2024"' '[dependencies]' "$newer" >"$member/Cargo.toml"
  cargo metadata --format-version 1 --filter-platform host-tuple --manifest-path "$source/Cargo.toml" >/dev/null
fi
