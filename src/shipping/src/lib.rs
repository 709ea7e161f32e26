//! The masters' part in images that reach a node without a registry (RFD 0027).
