//! Which masters count as alive for clients of the API. No I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use barque_model::member::MemberRole;
use barque_raft::MemberStatus;
use barque_store::MasterId;
use tokio::time::Instant;

use super::targets::Master;

/// A shorter loss of the connection moves nothing.
const GRACE: Duration = Duration::from_secs(2);

/// When each master was last connected, in this term. One that was dead before it began gets no grace.
#[derive(Default)]
pub struct Masters(BTreeMap<MasterId, Instant>);

impl Masters {
    /// Leaves out witnesses, and new voters that are still catching up.
    pub fn live(&mut self, members: Vec<MemberStatus>, now: Instant) -> Vec<Master> {
        self.0.extend(members.iter().filter(|status| status.connected).map(|status| (status.member.id, now)));
        self.0.retain(|_, connected| now - *connected < GRACE);
        let mut live = Vec::new();
        for MemberStatus { member, voter, .. } in members {
            let serves = member.role == MemberRole::Learner || voter && member.role == MemberRole::Voter;
            if serves && self.0.contains_key(&member.id) {
                let known_as = [member.url.trim_start_matches("https://"), member.address.as_str()];
                let address =
                    known_as.iter().find_map(|text| text.parse::<SocketAddr>().ok()).map(|socket| socket.ip());
                live.push(Master { id: member.id, name: member.name, address });
            }
        }
        live
    }
}

#[cfg(test)]
mod tests {
    use barque_raft_model::options::Member;

    use super::*;

    #[test]
    fn a_lost_master_has_a_grace_period_unless_it_was_never_connected() {
        let (mut masters, start) = (Masters::default(), Instant::now());
        let mut live = |connected: [bool; 3], after: Duration| -> Vec<String> {
            let members = (1..).zip(connected).map(|(id, connected): (u64, bool)| {
                let role = if id == 3 { MemberRole::Witness } else { MemberRole::Voter };
                let member =
                    Member { id: MasterId(id), url: format!("https://[fd00::{id}]:6443"), role, ..Member::default() };
                MemberStatus { member, voter: true, connected, lag: None }
            });
            masters.live(members.collect(), start + after).iter().map(|it| it.address.unwrap().to_string()).collect()
        };
        assert_eq!(live([true, false, true], Duration::ZERO), ["fd00::1"]);
        assert_eq!(live([false, true, true], GRACE / 2), ["fd00::1", "fd00::2"]);
        assert_eq!(live([false, true, true], GRACE), ["fd00::2"]);
    }
}
