//! Volume usage, as drivers report it.

use std::time::Duration;

use crate::csi::driver::{Capability, call, request};
use crate::csi::manager::{Goal, Mount};
use crate::csi::proto::volume_usage::Unit;
use crate::csi::proto::{StatsRequest, VolumeUsage};
use crate::csi::record::Record;
use crate::csi::{Error, Manager};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The usage of one mounted volume.
#[derive(Debug, Clone)]
pub struct VolumeStats {
    /// Its name in the Pod.
    pub name: String,
    /// Its claim, unless it is inline.
    pub claim: Option<String>,
    /// Bytes.
    pub bytes: Option<Usage>,
    /// Inodes.
    pub inodes: Option<Usage>,
}

/// Bytes or inodes.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// The capacity.
    pub total: u64,
    /// In use.
    pub used: u64,
    /// Free.
    pub available: u64,
}

impl Manager {
    /// Asks the drivers about a Pod's volumes. Volumes without a response are left out.
    pub async fn stats(&self, pod_uid: &str) -> Vec<VolumeStats> {
        let ready = |mount: &Mount| match &mount.goal {
            Goal::Mounted(volume) if mount.record.pod_uid == pod_uid && mount.record.ready.is_some() => {
                Some((volume.names.first()?.clone(), volume.claim.clone(), mount.record.clone()))
            }
            _ => None,
        };
        let mounted: Vec<_> = self.mounts.lock().values().filter_map(ready).collect();
        let mut stats = Vec::new();
        for (name, claim, record) in mounted {
            match tokio::time::timeout(TIMEOUT, self.usage(&record)).await {
                Ok(Ok(usage)) if !usage.is_empty() => {
                    stats.push(VolumeStats {
                        name,
                        claim,
                        bytes: pick(&usage, Unit::Bytes),
                        inodes: pick(&usage, Unit::Inodes),
                    });
                }
                result => tracing::debug!(pod.uid = pod_uid, volume = name, ?result, "no volume statistics"),
            }
        }
        stats
    }

    async fn usage(&self, record: &Record) -> Result<Vec<VolumeUsage>, Error> {
        if record.share.is_some() || record.rbd.is_some() {
            crate::csi::shares::probe(&record.target).await?;
        }
        if record.built_in().is_some() {
            return crate::csi::builtin::task::usage(record).await;
        }
        let mut driver = self.registry.open(&record.driver).await?;
        if !driver.has(Capability::GetVolumeStats) {
            return Ok(Vec::new());
        }
        let stats = StatsRequest {
            volume_id: record.handle.clone(),
            volume_path: record.target.display().to_string(),
            staging_target_path: record.staged_at(),
        };
        Ok(call("NodeGetVolumeStats", driver.client.node_get_volume_stats(request(stats))).await?.usage)
    }
}

fn pick(usage: &[VolumeUsage], unit: Unit) -> Option<Usage> {
    let entry = usage.iter().find(|entry| entry.unit() == unit)?;
    let [total, used, available] = [entry.total, entry.used, entry.available].map(|n| u64::try_from(n).unwrap_or(0));
    Some(Usage { total, used, available })
}
