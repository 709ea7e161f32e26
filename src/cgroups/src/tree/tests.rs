//! Tests against ordinary directories.
