//! Behaviour of the write pipeline, over a store in memory.

mod actors;
mod admission;
mod freshness;
mod history;
mod lifecycle;
mod metadata;
mod pod_status;
mod pods;
mod releases;
mod scaling;
mod services;
mod template;
mod twins;
mod writes;
