//! A cable that takes its time, as one over a long distance does. Kernels have
//! netem for that, but not all of them; here threads carry the frames:
//!
//! ```text
//! member ── its cable ── bridge of its own ~~ threads ~~ link ── br0
//! ```
//!
//! They take them from packet sockets, which see all that comes by, and put them
//! on the other side when it is time.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, bind, setsockopt, socket, sockopt};
use nix::unistd::{read, write};
use nix::{libc, setsockopt_impl, sockopt_impl};

use super::{Network, NetworkError, on, run};

sockopt_impl!(
    /// Before each frame stands what the kernel has left to do: it hands over up to
    /// 64 kB at once, without checksums, for the next link to split and to complete.
    Unfinished,
    SetOnly,
    libc::SOL_PACKET,
    libc::PACKET_VNET_HDR,
    bool
);

/// Longer than any frame.
const LONGEST: usize = 128 << 10;
/// Bytes that wait for a thread that is busy.
const BACKLOG: usize = 16 << 20;
/// Bytes under way in one direction. What comes on top of that gets lost.
const ROOM: usize = 64 << 20;
/// Between two looks at whether it is over.
const LOOK: Duration = Duration::from_millis(100);

/// A member's cable while it takes its time. Dropping it puts the ordinary one
/// back; what is under way then gets lost.
#[must_use = "dropping it ends the delay"]
pub struct Delay {
    hub: String,
    /// The end of the member's own cable.
    cable: String,
    /// Where that leads meanwhile.
    bridge: String,
    /// The link from there to all others.
    link: String,
    over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Network {
    /// From now on every packet to and from a member takes so long, and up to
    /// `jitter` more. None overtakes another.
    ///
    /// # Errors
    /// When its cable is pulled or takes its time already, or the kernel refuses.
    pub fn delay(&self, member: &str, time: Duration, jitter: Duration) -> Result<Delay, NetworkError> {
        let (hub, cable, index) = (self.space("hub"), self.cable(member), self.index(member));
        if !on(&hub, "br0")?.contains(&cable) {
            return Err(NetworkError(format!("the link of {member} does not connect directly to the others")));
        }
        let (bridge, link, end) = (format!("d{index}"), format!("w{index}"), format!("f{index}"));
        run("ip", &["-n", &hub, "link", "add", &bridge, "type", "bridge"])?;
        // Dropping it removes what there is, should anything fail from here on.
        let mut delay = Delay { hub, cable, bridge, link, over: Arc::default(), threads: Vec::new() };
        let Delay { hub, cable, bridge, link, .. } = &delay;
        // Only so does a bridge hand over what is meant for others.
        run("ip", &["-n", hub, "link", "set", bridge, "promisc", "on", "up"])?;
        run("ip", &["-n", hub, "link", "add", link, "type", "veth", "peer", "name", &end])?;
        run("ip", &["-n", hub, "link", "set", link, "up"])?;
        let taps = within(hub, || Ok((tap(bridge)?, tap(link)?)));
        let (inner, outer) = taps.map_err(|error| NetworkError(format!("{member}: cannot forward frames: {error}")))?;
        run("ip", &["-n", hub, "link", "set", &end, "master", "br0", "up"])?;
        run("ip", &["-n", hub, "link", "set", cable, "master", bridge])?;
        let (inner, outer) = (Arc::new(inner), Arc::new(outer));
        for (from, to) in [(Arc::clone(&inner), Arc::clone(&outer)), (outer, inner)] {
            let over = Arc::clone(&delay.over);
            delay.threads.push(std::thread::spawn(move || carry(&from, &to, time, jitter, &over)));
        }
        Ok(delay)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        // A cable that was pulled meanwhile stays so. What was not made yet, or went
        // with the network, is not there to be removed.
        if on(&self.hub, &self.bridge).is_ok_and(|cables| cables.contains(&self.cable)) {
            let _ = run("ip", &["-n", &self.hub, "link", "set", &self.cable, "master", "br0"]);
        }
        for link in [&self.bridge, &self.link] {
            let _ = run("ip", &["-n", &self.hub, "link", "delete", link]);
        }
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Does something within a network namespace, to which its sockets belong from
/// then on. The thread that enters stays there, so it is one of its own.
fn within<T: Send>(space: &str, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let enter = || -> io::Result<T> {
        setns(File::open(Path::new("/run/netns").join(space))?, CloneFlags::CLONE_NEWNET)?;
        work()
    };
    match std::thread::scope(|scope| scope.spawn(enter).join()) {
        Ok(outcome) => outcome,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// A socket that is given all frames that come in at a link, and puts others on it.
pub(crate) fn tap(link: &str) -> io::Result<OwnedFd> {
    let mut links = getifaddrs()?.filter(|found| found.interface_name == link);
    let address = links.find_map(|found| found.address?.as_link_addr().copied());
    let address = address.ok_or_else(|| io::Error::other(format!("there is no link {link}")))?;
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let tap = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
    setsockopt(&tap, Unfinished, &true)?;
    setsockopt(&tap, sockopt::RcvBufForce, &BACKLOG)?;
    bind(tap.as_raw_fd(), &address)?;
    // Until then it was given the frames of all links. Carried on, these would make
    // the bridges look for others where the member is.
    let mut stray = [0; 64];
    while read(&tap, &mut stray).is_ok() {}
    Ok(tap)
}

/// Carries frames in one direction until it is over.
#[allow(clippy::disallowed_methods, reason = "real packets take real time")]
pub(crate) fn carry(from: &OwnedFd, to: &OwnedFd, time: Duration, jitter: Duration, over: &AtomicBool) {
    let mut under_way: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
    let (mut buffer, mut held) = (vec![0; LONGEST], 0);
    while !over.load(Ordering::Relaxed) {
        let now = Instant::now();
        while let Some((due, frame)) = under_way.front()
            && *due <= now
        {
            // What a link refuses is lost, as on any cable.
            let _ = write(to, frame);
            held -= frame.len();
            under_way.pop_front();
        }
        let wait = under_way.front().map_or(LOOK, |(due, _)| due.duration_since(now).min(LOOK));
        // Whatever ends it: what has come is taken, if anything has.
        let _ = ppoll(&mut [PollFd::new(from.as_fd(), PollFlags::POLLIN)], Some(wait.into()), None);
        if let Ok(length) = read(from, &mut buffer)
            && held + length <= ROOM
        {
            let due = Instant::now() + time + jitter.mul_f64(rand::random());
            let due = under_way.back().map_or(due, |(last, _)| due.max(*last));
            under_way.push_back((due, buffer[..length].to_vec()));
            held += length;
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "real packets take real time")]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};

    use super::*;

    const TIME: Duration = Duration::from_millis(50);
    /// For one attempt, and for a piece of what is sent.
    const PATIENCE: Duration = Duration::from_secs(2);
    /// Who was looked for in vain is looked for again only after a while.
    const ATTEMPTS: usize = 50;

    /// How long it takes to be refused where nobody listens; `None` without an
    /// answer.
    fn trip(network: &Network, from: &str, to: &str) -> Option<Duration> {
        let nobody = SocketAddr::from((network.address(to), 9));
        let refused = within(&network.space(from), || {
            let began = Instant::now();
            let outcome = TcpStream::connect_timeout(&nobody, PATIENCE);
            Ok(outcome.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused).then(|| began.elapsed()))
        });
        refused.expect("its namespace is entered")
    }

    /// Whether a packet and its answer need less than a delayed cable takes.
    fn is_quick(network: &Network, from: &str, to: &str) -> bool {
        (0..ATTEMPTS).any(|_| trip(network, from, to).is_some_and(|took| took < 2 * TIME))
    }

    /// Whether all arrives of what is sent in large pieces.
    fn carries(network: &Network, from: &str, to: &str) -> bool {
        let listener = within(&network.space(to), || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))).unwrap();
        let address = SocketAddr::from((network.address(to), listener.local_addr().unwrap().port()));
        let connect = || within(&network.space(from), || TcpStream::connect_timeout(&address, PATIENCE)).ok();
        let mut sender = (0..ATTEMPTS).find_map(|_| connect()).expect("a connection");
        let (mut receiver, _) = listener.accept().unwrap();
        sender.set_write_timeout(Some(10 * PATIENCE)).unwrap();
        receiver.set_read_timeout(Some(10 * PATIENCE)).unwrap();
        let (sent, mut came) = (vec![7_u8; 1 << 19], Vec::new());
        let is_over = std::thread::scope(|scope| {
            scope.spawn(|| sender.write_all(&sent).and_then(|()| sender.shutdown(Shutdown::Write)));
            receiver.read_to_end(&mut came).is_ok()
        });
        is_over && came == sent
    }

    /// Keeps out delays that are none, that hit others, that only small packets
    /// survive, or that stay.
    #[test]
    fn a_delayed_member_is_far_away_until_it_is_over() {
        let members = ["a", "b", "c"].map(str::to_owned);
        let network = match Network::build(&members) {
            Ok(network) => network,
            Err(error) => return barque_prerequisites::missing(&format!("root and iproute2 ({error})")),
        };
        assert!(is_quick(&network, "a", "b") && is_quick(&network, "b", "a"));
        let delay = network.delay("a", TIME, TIME / 5).expect("a delay");
        for (from, to) in [("a", "b"), ("b", "a")] {
            let took = (0..ATTEMPTS).find_map(|_| trip(&network, from, to)).expect("an answer");
            assert!(took >= 2 * TIME, "{from} to {to} and back took {took:?}");
            assert!(carries(&network, from, to), "{from} to {to}");
        }
        assert!(is_quick(&network, "b", "c"));
        assert!(network.delay("a", TIME, TIME).is_err(), "there is one already");
        drop(delay);
        assert!(is_quick(&network, "a", "b") && is_quick(&network, "b", "a"));
        // Keeps out that the end of a delay puts a cable back that was pulled.
        let delay = network.delay("a", TIME, Duration::ZERO).expect("another delay");
        network.unplug(&["a"]).expect("a cable is pulled");
        drop(delay);
        assert_eq!(trip(&network, "b", "a"), None);
        network.plug(&["a"]).expect("a cable is put back");
        assert!(is_quick(&network, "b", "a"));
    }
}
