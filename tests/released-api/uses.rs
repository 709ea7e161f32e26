//! What a program written against a release may contain.
#![allow(warnings, clippy::all)]

include!(env!("BARQUE_USES"));
