#!/usr/bin/env bash
# Lints scripts: shell with ShellCheck, Python with ruff and, unless it is a test, mypy.
# Files listed in .config/lint-exempt.txt are left out.
#
# Usage, from the root of the workspace: lint.sh DIRECTORY    where ruff and mypy are installed
set -euo pipefail
ruff=0.17.8 mypy=2.5.0

shell=() python=() typed=()
while IFS= read -r -d '' file; do
  if grep -qxF -- "$file" .config/lint-exempt.txt; then continue; fi
  case $file in
    *.py) ;;
    *.sh) shell+=("$file"); continue ;;
    *) case $(head -c 80 "$file" | tr -d '\0' | sed -n 1p) in
      '#!'*python*) ;;
      '#!'*sh*) shell+=("$file"); continue ;;
      *) continue ;;
    esac ;;
  esac
  python+=("$file")
  if [[ $file == tests/tools/* || /$file != */tests/* ]]; then typed+=("$file"); fi
done < <(find . \( -name .git -o -name .barque -o -name target \) -prune -o \
  -type f \( -name '*.py' -o -name '*.sh' -o -perm -u+x -o -path './.ci/*' \) -printf '%P\0')

echo "shellcheck: ${#shell[@]} files, ruff: ${#python[@]}, mypy: ${#typed[@]}"
command -v shellcheck >/dev/null || sh tests/tools/packages.sh shellcheck
shellcheck --external-sources "${shell[@]}"

((${#python[@]})) || exit 0
python3 -m pip --version >/dev/null 2>&1 || sh tests/tools/packages.sh python3-pip
linters=$1/ruff-$ruff-mypy-$mypy-$(python3 -c 'import sys; print(sys.implementation.cache_tag)')
if [ ! -d "$linters" ]; then
  rm -rf "$linters.part"
  python3 -m pip --quiet --disable-pip-version-check install --target "$linters.part" "ruff==$ruff" "mypy==$mypy"
  mv "$linters.part" "$linters"
fi
"$linters/bin/ruff" check --no-cache "${python[@]}"
# One at a time: scripts in different directories may have the same module name.
for file in "${typed[@]}"; do
  PYTHONPATH=$linters python3 -m mypy --cache-dir "$linters/cache" --disallow-untyped-defs \
    --follow-imports silent --ignore-missing-imports "$file"
done
