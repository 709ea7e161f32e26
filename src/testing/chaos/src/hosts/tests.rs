//! Hosts without Docker; the test of `barque dev --hosts` covers engines and a killed owner.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::process::{output, wait_until};
use super::*;

const DEADLINE: Duration = Duration::from_mins(1);

/// Nothing listens, so a host that is reached refuses the connection.
fn answers(address: IpAddr) -> bool {
    let attempt = TcpStream::connect_timeout(&SocketAddr::new(address, 9), Duration::from_millis(200));
    attempt.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[test]
fn hosts_are_separate_and_can_be_partitioned_and_rebooted() {
    if let Err(error) = Bed::check(false) {
        return barque_prerequisites::missing(&format!("test hosts ({error})"));
    }
    let hosts = [("a", "west"), ("b", "west"), ("c", "east")].map(|(name, zone)| HostSpec {
        name: name.to_owned(),
        zone: zone.to_owned(),
        docker: false,
    });
    let bed = Bed::start(BedOptions { hosts: hosts.to_vec(), routed: true, ..BedOptions::default() }).unwrap();
    let beside = Bed::start(BedOptions { hosts: hosts[..1].to_vec(), ..BedOptions::default() }).unwrap();
    let sh = |name: &str, script: &str| output(bed.host(name).unwrap().command("sh").arg("-e"), script).unwrap();
    let reaches = |from: &str, to: &str| {
        let addresses: [IpAddr; 2] = [bed.ipv4(to).unwrap().into(), bed.ipv6(to).unwrap().into()];
        bed.host(from).unwrap().network().run(|| addresses.map(answers)).unwrap()
    };
    let connected = |from: &str, to: &str| wait_until(DEADLINE, || reaches(from, to) == [true; 2]);

    assert_eq!(sh("a", "uname -n; iptables -S FORWARD"), "a\n-P FORWARD DROP\n");
    assert!(connected("a", "b") && connected("a", "c"));
    assert!(sh("a", &format!("ip route get {}", bed.ipv4("c").unwrap())).contains(" via "));
    let foreign = IpAddr::from(beside.ipv4("a").unwrap());
    assert!(wait_until(DEADLINE, || answers(foreign)), "the machine reaches hosts");
    assert!(!bed.host("a").unwrap().network().run(|| answers(foreign)).unwrap(), "there is no uplink");

    bed.partition(&["a", "c"]).unwrap();
    assert!(connected("a", "c"));
    assert_eq!([reaches("a", "b"), reaches("b", "c")], [[false; 2]; 2]);
    assert!(!answers(bed.ipv4("a").unwrap().into()));
    bed.heal(&["a", "c"]).unwrap();
    assert!(connected("a", "b") && connected("b", "c"));

    sh("a", "touch /etc/barque/kept /run/lost");
    assert_eq!(sh("b", "ls /etc/barque"), "");
    let daemon = |name: &str, seconds: &str| {
        bed.host(name).unwrap().spawn(Command::new("sleep").arg(seconds), &bed.dir().join("sleep.log")).unwrap()
    };
    let exists = |pid: u32| Path::new(&format!("/proc/{pid}")).exists();
    let (on_a, on_b, short) = (daemon("a", "1000"), daemon("b", "1000"), daemon("b", "0"));
    assert!(bed.host("a").unwrap().runs(on_a) && !bed.host("a").unwrap().runs(on_b));
    assert!(wait_until(DEADLINE, || !exists(short)), "orphans are reaped");
    let boot_id = || sh("a", "cat /proc/sys/kernel/random/boot_id");
    let first_boot = boot_id();
    bed.power_off("a").unwrap();
    assert!(!exists(on_a) && exists(on_b));
    assert!(matches!(bed.host("a"), Err(BedError::PoweredOff(_))));
    bed.boot("a").unwrap();
    assert_eq!(sh("a", "test ! -e /run/lost; ls /etc/barque"), "kept\n");
    assert!(connected("c", "a"));
    assert_ne!(boot_id(), first_boot);

    sh("b", &format!("printf xV >{WATCHDOG}"));
    sh("a", &format!("printf x >{WATCHDOG}"));
    assert!(wait_until(DEADLINE, || bed.host("a").is_err()), "a watchdog without pings powers its host off");
    assert_eq!(["a", "b"].map(|name| bed.watchdog(name).unwrap().resets), [1, 0]);
    bed.boot("a").unwrap();
    assert!(connected("b", "a"));

    let dir = bed.dir().to_owned();
    drop(bed);
    assert!(!exists(on_b) && !dir.exists());
}

/// How long a host takes to refuse a connection; `None` without a response.
#[allow(clippy::disallowed_methods, reason = "real packets take real time")]
fn round_trip(address: IpAddr) -> Option<Duration> {
    let began = Instant::now();
    // Shorter than the second after which TCP repeats a SYN.
    let attempt = TcpStream::connect_timeout(&SocketAddr::new(address, 9), Duration::from_millis(800));
    attempt.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused).then(|| began.elapsed())
}

#[test]
fn distance_delays_and_drops_packets_only_between_zones() {
    if let Err(error) = Bed::check(false) {
        return barque_prerequisites::missing(&format!("test hosts ({error})"));
    }
    let start = |routed: bool| {
        let hosts = [("a", "west"), ("b", "west"), ("c", "east")].map(|(name, zone)| HostSpec {
            name: name.to_owned(),
            zone: zone.to_owned(),
            docker: false,
        });
        Bed::start(BedOptions { hosts: hosts.to_vec(), routed, ..BedOptions::default() }).unwrap()
    };
    let trips = |bed: &Bed, from: &str, to: &str| {
        let addresses: [IpAddr; 2] = [bed.ipv4(to).unwrap().into(), bed.ipv6(to).unwrap().into()];
        bed.host(from).unwrap().network().run(|| addresses.map(round_trip)).unwrap()
    };
    let far = Distance { round_trip: Duration::from_millis(100), loss_percent: 0.0 };
    let is_near = |trip: Option<Duration>| trip.is_some_and(|took| took < far.round_trip);
    assert!(matches!(start(false).set_distance(far), Err(BedError::Distance(_))), "there is one subnet");

    let bed = start(true);
    assert!(bed.set_distance(Distance { loss_percent: f64::NAN, ..far }).is_err());
    bed.set_distance(far).unwrap();
    assert!(bed.set_distance(far).is_err());
    // The first packets also wait for address resolution.
    for (from, to) in [("a", "c"), ("c", "a"), ("a", "c")] {
        assert!(wait_until(DEADLINE, || {
            let took = trips(&bed, from, to);
            assert!(!took.into_iter().any(is_near), "{from} to {to} and back took {took:?}");
            took.iter().all(Option::is_some)
        }));
    }
    assert!(wait_until(DEADLINE, || trips(&bed, "a", "b").into_iter().all(is_near)));
    assert!(wait_until(DEADLINE, || is_near(round_trip(bed.ipv4("c").unwrap().into()))), "the machine is near");
    bed.partition(&["a", "c"]).unwrap();
    assert_eq!([trips(&bed, "b", "c"), trips(&bed, "c", "b")], [[None; 2]; 2]);
    assert!(wait_until(DEADLINE, || trips(&bed, "a", "c").iter().all(Option::is_some)));

    let lossy = start(true);
    assert!(wait_until(DEADLINE, || trips(&lossy, "a", "c").iter().all(Option::is_some)));
    lossy.set_distance(Distance { round_trip: Duration::ZERO, loss_percent: 100.0 }).unwrap();
    assert_eq!(trips(&lossy, "a", "c"), [None; 2]);
    assert!(wait_until(DEADLINE, || trips(&lossy, "a", "b").iter().all(Option::is_some)));
}
