//! Ceph's health. The leader polls the monitors and stores what changes. From that record, any master
//! makes findings and judges which losses of machines Ceph would survive.

mod clients;
mod copies;
mod findings;
mod keys;
mod orphans;
mod outlook;
mod output;
mod poll;
mod record;
#[cfg(test)]
mod tests;

pub use clients::{master_finding, node_findings};
pub use copies::{Machines, Verdict};
pub use keys::{master_key_finding, node_key_findings};
pub use outlook::Outlook;
pub(crate) use poll::run;
