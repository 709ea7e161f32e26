//! What a peer may request beyond Raft's votes and appends. A witness's
//! certificate looks like a master's, so the membership decides.

use barque_model::member::MemberRole;
use barque_store::MasterId;
use tonic::Status;

use crate::store::Core;
use crate::store::administer::Order;

impl Core {
    /// Refuses a witness. An unknown sender passes: it may be a leader that joined
    /// while this master was behind.
    pub(crate) fn deny_witness(&self, sender: MasterId) -> Result<(), Status> {
        self.membership_node(sender).map_or(Ok(()), |node| check_role(sender, node.role))
    }

    /// Admits the writes of voters and learners. Only a leader carries writes out,
    /// and it knows all members.
    pub(crate) fn authorize_write(&self, sender: MasterId) -> Result<(), Status> {
        match self.membership_node(sender) {
            Some(node) => check_role(sender, node.role),
            None if self.leadership.borrow().leader == Some(self.id) => {
                Err(Status::permission_denied(format!("master {sender} is not a member")))
            }
            None => Ok(()),
        }
    }

    /// A witness may update its own zone and address. It may not set a URL, which would attract clients.
    pub(crate) fn authorize_order(&self, sender: MasterId, order: &Order) -> Result<(), Status> {
        match order {
            Order::Describe { id, url: None, .. } if *id == sender => Ok(()),
            _ => self.authorize_write(sender),
        }
    }
}

fn check_role(sender: MasterId, role: MemberRole) -> Result<(), Status> {
    if role == MemberRole::Witness {
        return Err(Status::permission_denied(format!(
            "member {sender} is a witness: it only votes and keeps the log"
        )));
    }
    Ok(())
}
