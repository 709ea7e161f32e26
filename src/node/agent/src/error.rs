//! Why an agent stops by itself.
