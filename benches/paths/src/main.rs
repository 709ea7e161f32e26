//! The hot paths from inside, where load generators cannot look: how many
//! instructions they take on fixed inputs, and how fast the store is without
//! an API server on top.
//!
//! - `barque-paths count` walks each path, for callgrind to count; see
//!   `tests/instructions.rs` of this package.
//! - `barque-paths store` measures three replicas in processes of their own.
//! - `barque-paths size` fills a replica, and opens it again.
//! - `barque-paths week` gives a replica a week's worth of writes.
//! - `barque-paths fan-out` has many watchers see every write.
//! - `barque-paths list` sends lists to a socket from one thread, without TLS.
//! - `barque-paths schedule` has Pods placed and bound.
//! - `barque-paths map` compares the store's B+tree with `rpds`.
#![allow(clippy::expect_used, reason = "a tool for developers: what cannot go on stops with a message")]

mod fan_out;
mod group;
mod list;
mod map;
mod paths;
mod schedule;
mod size;
mod week;

/// As in a master.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["count"] => paths::count(),
        ["store", ref options @ ..] => group::measure(options),
        ["size", ref options @ ..] => size::measure(options),
        ["size-step", ref options @ ..] => size::step(options),
        ["week", ref options @ ..] => week::measure(options),
        ["week-step", ref options @ ..] => week::step(options),
        ["fan-out", ref options @ ..] => fan_out::measure(options),
        ["list", ref options @ ..] => list::measure(options),
        ["schedule", ref options @ ..] => schedule::measure(options),
        ["map", ref options @ ..] => map::measure(options),
        ["member", ref options @ ..] => group::member(options),
        _ => {
            eprintln!(
                "usage: barque-paths count | store [WRITERS [SECONDS [DIRECTORY [PROMPT_ENTRIES...]]]] | \
                 size [OBJECTS [DIRECTORY]] | week [PERCENT [DIRECTORY]] | fan-out [WATCHERS [WRITES]] | \
                 list [OBJECTS [SECONDS]] | schedule [PODS [NODES]] | map [OBJECTS]"
            );
            std::process::exit(2);
        }
    }
}
