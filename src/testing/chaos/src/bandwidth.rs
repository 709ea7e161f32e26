//! The `tc` commands of [`Fault::LowBandwidth`](crate::Fault::LowBandwidth).

/// A token bucket with a short queue, so that delays come from the sender's buffers and not from the link's.
const LIMIT: &str = "qdisc replace dev eth0 root tbf rate 10mbit burst 64k latency 20ms";
const REMOVE: &str = "qdisc del dev eth0 root";

/// The arguments of each call of `tc`, in a machine's network namespace, that begins or ends the limit.
pub fn commands(on: bool) -> Vec<Vec<&'static str>> {
    // `tc` refuses to remove a limit that is not there, and healing must work twice.
    let lines: &[&'static str] = if on { &[LIMIT] } else { &[LIMIT, REMOVE] };
    lines.iter().copied().map(|line| line.split(' ').collect()).collect()
}
