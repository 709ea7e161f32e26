#!/usr/bin/env bash
# A RUSTC_WRAPPER. Cargo compiles a crate's tests at the crate's own optimization level, which for these
# costs minutes more than it saves when they run. Each test is a process, which at a fixed address starts without
# hundreds of thousands of relocations. It needs bash: dash drops the variables CARGO_BIN_EXE_a-b.
case "${CARGO_PKG_NAME:-} $* " in
  barque-*" --test "*) exec "$@" -C opt-level=0 -C codegen-units=16 -C relocation-model=static ;;
  *) exec "$@" ;;
esac
