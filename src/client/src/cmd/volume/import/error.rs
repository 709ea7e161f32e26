//! INTERFACE ONLY: `pub enum ImportError` is a `thiserror::Error`, Send + Sync.
