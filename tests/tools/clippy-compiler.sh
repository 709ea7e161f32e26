#!/usr/bin/env bash
# For RUSTC_WORKSPACE_WRAPPER: lints each crate while it is compiled. `cargo clippy` would type-check the
# workspace and all its dependencies a second time. It needs bash: dash drops the variables CARGO_BIN_EXE_a-b.
# The guard of the released API generates this one.
[ "${CARGO_CRATE_NAME:-}" != uses ] || exec "$@"
exec clippy-driver "$@" -D warnings
