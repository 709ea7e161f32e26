//! Node networking.
