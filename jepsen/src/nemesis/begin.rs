//! How each fault begins.

use std::time::Duration;

use barque_chaos::network::losses;
use barque_chaos::{Fault, inject};
use barque_faults::{Action, Order, Place};
use rand::RngExt;

use super::{Begun, Flipped, Nemesis};
use crate::cluster::{Clock, Cluster};
use crate::disk::Trouble;
use crate::failure::Harness;
use crate::scenario::Forgetting;
use crate::scenario::Scenario;

/// For what shall be forgotten, and for what comes of it.
const AMNESIA: Duration = Duration::from_millis(800);
/// For a leader's disk to fall behind. Its sync takes twice as long.
const BEHIND: Duration = Duration::from_millis(200);

/// A fault that hits one member.
fn one(victim: String, detail: String) -> Harness<Option<Begun>> {
    Ok(Some(Begun { victims: vec![victim], detail, ..Begun::default() }))
}

/// One that hits several.
fn all(victims: Vec<String>) -> Harness<Option<Begun>> {
    Ok(Some(Begun { victims, ..Begun::default() }))
}

impl Nemesis {
    /// Begins a fault; `None` if that is not possible now.
    pub(super) async fn begin(&mut self, cluster: &mut Cluster, fault: Scenario) -> Harness<Option<Begun>> {
        if fault.runs_alone() && (self.is_active() || !self.is_intact(cluster).await) {
            return Ok(None);
        }
        let masters = cluster.masters();
        match fault {
            Scenario::Kill
            | Scenario::KillLeader
            | Scenario::Pause
            | Scenario::PauseLeader
            | Scenario::Restart
            | Scenario::Stutter => {
                let among = match fault {
                    Scenario::KillLeader | Scenario::PauseLeader => cluster.leader().into_iter().collect(),
                    Scenario::Kill | Scenario::Pause | Scenario::Restart => cluster.members(),
                    _ => masters,
                };
                let Some(victim) = self.victim(cluster, &among) else { return Ok(None) };
                match fault {
                    Scenario::Kill | Scenario::KillLeader => cluster.kill(std::slice::from_ref(&victim))?,
                    Scenario::Restart => cluster.terminate(&victim),
                    _ => cluster.pause(&victim),
                }
                one(victim, String::new())
            }
            // Nobody is there to be hit.
            Scenario::Outage | Scenario::PowerOutage if !masters.iter().any(|name| cluster.runs(name)) => Ok(None),
            Scenario::Outage => {
                cluster.kill(&masters)?;
                all(masters)
            }
            Scenario::PowerOutage => {
                cluster.cut_power(&masters, &mut self.random).await?;
                all(masters)
            }
            Scenario::LeaderBehind => self.leave_behind(cluster).await,
            Scenario::PowerCut => {
                let Some(victim) = self.victim(cluster, &masters) else { return Ok(None) };
                cluster.cut_power(std::slice::from_ref(&victim), &mut self.random).await?;
                one(victim, String::new())
            }
            Scenario::Clock => {
                let members = cluster.members();
                let name = members[self.random.random_range(0..members.len())].clone();
                if !cluster.has_clocks() {
                    return Ok(None);
                }
                let clock = if self.random.random_bool(0.5) {
                    Clock { seconds: self.random.random_range(-3600..=3600), drift: 0 }
                } else {
                    let drift = self.random.random_range(1..=5);
                    Clock { seconds: 0, drift: if self.random.random_bool(0.5) { drift } else { -drift } }
                };
                cluster.set_clock(&name, clock)?;
                one(name, clock.to_string())
            }
            Scenario::Halves
            | Scenario::Ring
            | Scenario::IsolateLeader
            | Scenario::Bridge
            | Scenario::IsolateAgents
            | Scenario::Lossy
            | Scenario::SlowLink => Ok(self.part(cluster, fault)),
            Scenario::OneWay => {
                let mut victims = self.shuffled(&masters);
                victims.truncate(2);
                let [from, to] = &victims[..] else { return Ok(None) };
                inject(cluster.network(), Fault::OneWay, &[from.as_str(), to.as_str()])?;
                all(victims)
            }
            Scenario::Delay => {
                let near = self.shuffled(&masters).into_iter().find(|name| !cluster.is_delayed(name));
                let Some(victim) = near else { return Ok(None) };
                let time = self.random.random_range(20..=400);
                cluster.delay(&victim, Some(Duration::from_millis(time)))?;
                one(victim, format!("{time} ms each way"))
            }
            Scenario::SlowDisk | Scenario::FullDisk | Scenario::BrokenDisk => self.trouble(cluster, fault),
            Scenario::Corrupt | Scenario::OldCopy | Scenario::LostDisk => self.damage(cluster, fault).await,
            Scenario::Amnesia => self.forget(cluster).await,
            Scenario::Place => {
                let Some(victim) = self.victim(cluster, &cluster.masters_under_test()) else { return Ok(None) };
                let place = Place::ALL[self.random.random_range(0..Place::ALL.len())];
                let (action, one_in) = match self.random.random_range(0..4) {
                    0 => (Action::Crash, self.random.random_range(1..50)),
                    1 => (Action::Fail, self.random.random_range(1..50)),
                    _ => (Action::Stall(self.random.random_range(5..400)), self.random.random_range(1..20)),
                };
                let order = Order { place, action, one_in };
                cluster.order(&victim, Some(order))?;
                one(victim, order.to_string())
            }
            // It takes more than a fault: see `restore` and `lost_majority`.
            Scenario::Restore | Scenario::LostMajority => Ok(None),
            Scenario::LostMinority => self.wipe_minority(cluster).await,
            Scenario::SustainedSlowDisks | Scenario::LongRoundTrips => self.degrade(cluster, fault).await.map(Some),
            Scenario::StorageQuota => self.exhaust_quota(cluster).await.map(Some),
            Scenario::BlockInbound | Scenario::BlockOutbound => self.block_calls(cluster, fault).await,
            Scenario::LowBandwidth => self.limit_bandwidth(cluster).await.map(Some),
            Scenario::BlockedJoin => self.block_join(cluster).await,
            Scenario::HandOver if cluster.is_mixed() => Ok(self.transfer_across_versions(cluster).await),
            Scenario::Upgrade if cluster.is_mixed() => Ok(self.switch_version(cluster)),
            Scenario::Rolling
            | Scenario::HandOver
            | Scenario::Learner
            | Scenario::Replace
            | Scenario::Certificate
            | Scenario::Authority
            | Scenario::Keys
            | Scenario::Upgrade
            | Scenario::Exile => self.operate(cluster, fault).await,
        }
    }

    /// Packets get lost, or are slow.
    fn part(&mut self, cluster: &Cluster, fault: Scenario) -> Option<Begun> {
        let masters = cluster.masters();
        let mut victims = self.shuffled(&masters);
        let middle = victims.len() / 2;
        let losses = match fault {
            Scenario::Halves => losses::apart(&victims[..middle], &victims[middle..]),
            Scenario::Bridge => losses::apart(&victims[..middle], &victims[middle + 1..]),
            Scenario::Ring => losses::ring(&victims),
            Scenario::Lossy => losses::lossy(&victims),
            Scenario::SlowLink => {
                victims.truncate(1);
                losses::slow(&victims, &masters)
            }
            Scenario::IsolateLeader => {
                victims = vec![cluster.leader()?];
                losses::apart(&victims, &masters)
            }
            _ => {
                victims = self.shuffled(&cluster.agents());
                if victims.is_empty() {
                    return None;
                }
                if self.random.random_bool(0.5) {
                    victims.truncate(1);
                }
                losses::apart(&victims, &masters)
            }
        };
        // Few masters have no parts that could be cut off from each other.
        (!losses.is_empty()).then(|| Begun { victims, detail: String::new(), losses })
    }

    /// Something is wrong with a disk that keeps its data.
    fn trouble(&mut self, cluster: &mut Cluster, fault: Scenario) -> Harness<Option<Begun>> {
        let masters = cluster.masters();
        let Some(victim) = self.victim(cluster, &masters) else { return Ok(None) };
        let mut trouble = Trouble::default();
        let detail = match fault {
            Scenario::SlowDisk => {
                trouble.slow = Duration::from_millis(self.random.random_range(20..2500));
                format!("{} ms a sync", trouble.slow.as_millis())
            }
            Scenario::FullDisk => {
                let free = self.random.random_range(0..12 << 20);
                trouble.free = Some(free);
                format!("{} KiB free", free >> 10)
            }
            _ => {
                trouble.errors = 30;
                cluster.may_end(&victim);
                format!("one of {} fails", trouble.errors)
            }
        };
        let Some(disk) = cluster.disk(&victim) else { return Ok(None) };
        disk.trouble(trouble);
        one(victim, detail)
    }

    /// Whether every master votes, has caught up, and has no corruption left to report.
    async fn is_intact(&mut self, cluster: &Cluster) -> bool {
        // A master that is being replaced still votes if its removal got no response, and will be killed.
        if !self.joining.is_empty() || self.active.iter().any(|active| active.fault == Scenario::Replace) {
            return false;
        }
        for _ in 0..2 {
            if !cluster.is_whole().await {
                return false;
            }
            // A change of the membership may still be on its way.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // A report of damage must not be taken for that of an earlier one.
        self.judge_flips(cluster).await
    }

    /// See [`Scenario::LostMinority`].
    async fn wipe_minority(&mut self, cluster: &mut Cluster) -> Harness<Option<Begun>> {
        let mut victims = self.shuffled(&cluster.masters());
        victims.truncate(cluster.minority());
        if victims.iter().any(|name| self.holds(name)) || !self.is_intact(cluster).await {
            return Ok(None);
        }
        cluster.wipe(&victims).await?;
        for name in &victims {
            *self.harmed.entry(name.clone()).or_default() += 1;
        }
        all(victims)
    }

    /// A master's data are not what they were.
    async fn damage(&mut self, cluster: &mut Cluster, fault: Scenario) -> Harness<Option<Begun>> {
        // The promise holds as long as a majority has its data.
        let masters = cluster.masters();
        let Some(victim) = self.victim(cluster, &masters) else { return Ok(None) };
        if !self.is_intact(cluster).await {
            return Ok(None);
        }
        cluster.kill(std::slice::from_ref(&victim))?;
        let said = cluster.has_said(&victim);
        let Some(disk) = cluster.disk(&victim) else { return Ok(None) };
        disk.released().await;
        let detail = match fault {
            Scenario::Corrupt => disk.corrupt(&mut self.random)?,
            Scenario::OldCopy => disk.roll_back(&mut self.random).then(String::new),
            _ => {
                disk.wipe();
                Some(String::new())
            }
        };
        match detail {
            Some(detail) => {
                *self.harmed.entry(victim.clone()).or_default() += 1;
                if fault == Scenario::Corrupt {
                    self.flipped = Some(Flipped { victim: victim.clone(), detail: detail.clone(), said });
                }
                one(victim, detail)
            }
            None => {
                cluster.revive(&victim)?;
                Ok(None)
            }
        }
    }

    /// See [`Scenario::LeaderBehind`].
    async fn leave_behind(&mut self, cluster: &mut Cluster) -> Harness<Option<Begun>> {
        let Some(leader) = self.victim(cluster, cluster.leader().as_slice()) else { return Ok(None) };
        let Some(disk) = cluster.disk(&leader) else { return Ok(None) };
        disk.trouble(Trouble { slow: BEHIND * 2, ..Trouble::default() });
        tokio::time::sleep(BEHIND).await;
        // The sync that is under way goes on; what waits behind it is lost.
        disk.trouble(Trouble::default());
        let masters = cluster.masters();
        cluster.cut_power(&masters, &mut self.random).await?;
        cluster.revive(&leader)?;
        all(masters)
    }

    /// See [`Scenario::Amnesia`].
    async fn forget(&mut self, cluster: &mut Cluster) -> Harness<Option<Begun>> {
        let masters = cluster.masters();
        if masters.len() != 3 || !self.active.is_empty() || !cluster.is_whole().await {
            return Ok(None);
        }
        if !self.judge_flips(cluster).await {
            return Ok(None);
        }
        let Some(leader) = cluster.leader() else { return Ok(None) };
        let others = masters.iter().filter(|name| **name != leader).cloned().collect::<Vec<_>>();
        let [lagging, forgetful] = &others[..] else { return Ok(None) };
        self.lose(cluster, &losses::apart(std::slice::from_ref(lagging), &masters))?;
        // Clients write, and the two that are left acknowledge.
        tokio::time::sleep(AMNESIA).await;
        cluster.kill(&[forgetful.clone(), leader.clone()])?;
        let Some(disk) = cluster.disk(forgetful) else { return Ok(None) };
        disk.released().await;
        let detail = match self.forgetting[self.random.random_range(0..self.forgetting.len())] {
            Forgetting::OldCopy if disk.roll_back(&mut self.random) => "an older copy",
            Forgetting::TornLog => {
                disk.tear("/log/", &mut self.random);
                "a torn log"
            }
            Forgetting::OldCopy | Forgetting::EmptyDisk => {
                disk.wipe();
                "an empty disk"
            }
        };
        *self.harmed.entry(forgetful.clone()).or_default() += 1;
        self.lose(cluster, &[])?;
        cluster.revive(forgetful)?;
        // Time for the two to do what they must not.
        tokio::time::sleep(AMNESIA).await;
        one(leader, detail.to_owned())
    }
}
