#!/usr/bin/env bash
# For RUSTC_WORKSPACE_WRAPPER: lints each crate while it is compiled. `cargo clippy` would type-check the
# workspace and all its dependencies a second time. It needs bash: dash drops the variables CARGO_BIN_EXE_a-b.
# A library's code is linted once, with its unit tests. It is linted by itself too if it has none,
# or if it imports all variants of an enum, which clippy allows in tests.
if [[ " $* " == *" --crate-type lib "* ]] && ! grep -qsx 'test = false' "${CARGO_MANIFEST_PATH:-}" &&
  ! grep -rqsE '\b[A-Z]\w*::(\{self, )?\*' "${CARGO_MANIFEST_DIR:-.}/src"; then
  exec "$@" -D warnings
fi
exec clippy-driver "$@" -D warnings
