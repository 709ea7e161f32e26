//! Gives openraft version 0.1 of `base2histogram`, where it asks for 0.2.
//!
//! Both have all that it uses, which is for statistics that Barque does not read.
//! But with the first histogram 0.2 computes the tables of all sixteen widths:
//! 26 MB in every master. openraft 0.10.2 does without them; this goes with the
//! upgrade to it.

pub use earlier::{AsciiChart, Histogram, PercentileStats};
