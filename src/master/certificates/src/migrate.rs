//! Converts the ACME states that earlier releases have stored.

use crate::acme::dns;
use crate::acme::state::State;

/// Moves the TXT records that 0.2.0 listed in the open order to [`State::dns_records`].
pub(crate) fn acme_state(state: &mut State) {
    let listed = state.order.iter_mut().flat_map(|order| std::mem::take(&mut order.txt_records));
    state.dns_records.extend(listed.map(|(name, value)| dns::Record::Txt(name, value)));
}
