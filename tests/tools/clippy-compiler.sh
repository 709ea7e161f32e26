#!/usr/bin/env bash
# For RUSTC_WORKSPACE_WRAPPER: lints each crate while it is compiled. `cargo clippy` would type-check the
# workspace and all its dependencies a second time. It needs bash: dash drops the variables CARGO_BIN_EXE_a-b.
exec clippy-driver "$@" -D warnings
