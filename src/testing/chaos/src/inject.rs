//! How each fault begins and ends. All calls block.

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fault::{Fault, FaultError, Program};
use crate::hosts::disks::DataDisk;
use crate::hosts::wait_until;
use crate::machines::{Machines, data_disks};
use crate::throttle::Throttle;

const BUSY_THREADS_PER_CPU: usize = 4;
const DOCKER_STOP_TIMEOUT: Duration = Duration::from_mins(2);

/// A fault that is on. Dropping it ends only [`Fault::Throttle`], [`Fault::CpuLoad`], and the
/// [`Fault::HungDisk`] of a test host.
pub struct Injected {
    fault: Fault,
    victims: Vec<String>,
    throttle: Option<Throttle>,
    /// Threads spin while this exists.
    load: Arc<()>,
    frozen: Vec<DataDisk>,
}

impl Drop for Injected {
    fn drop(&mut self) {
        self.frozen.iter().for_each(DataDisk::thaw);
    }
}

/// Injects a fault. The processes of all victims are found first, so that they are hit together.
pub fn inject(machines: &dyn Machines, fault: Fault, victims: &[&str]) -> Result<Injected, FaultError> {
    let names = victims.iter().map(|victim| (*victim).to_owned()).collect();
    let mut injected = Injected { fault, victims: names, throttle: None, load: Arc::new(()), frozen: Vec::new() };
    match fault {
        Fault::Kill(program) => signal(&running(machines, victims, program)?, Signal::SIGKILL)?,
        Fault::Terminate(program) => {
            signal(&running(machines, victims, program)?, Signal::SIGTERM)?;
            let has_ended = |victim: &&str| machines.pids(victim, program).is_ok_and(|pids| pids.is_empty());
            // Until then it cannot be started again.
            if program == Program::Docker && !wait_until(DOCKER_STOP_TIMEOUT, || victims.iter().all(has_ended)) {
                return Err(FaultError::DockerRuns);
            }
        }
        Fault::Hang(program) => signal(&running(machines, victims, program)?, Signal::SIGSTOP)?,
        Fault::Throttle(program) => {
            let pids = running(machines, victims, program)?;
            signal(&pids, Signal::SIGSTOP)?;
            let set_paused = move |paused: bool| signal(&pids, if paused { Signal::SIGSTOP } else { Signal::SIGCONT });
            injected.throttle = Some(Throttle::start(set_paused));
        }
        Fault::Partition => machines.partition(victims)?,
        Fault::DropInbound
        | Fault::DropOutbound
        | Fault::CutLink
        | Fault::OneWay
        | Fault::NoPeers
        | Fault::Flap
        | Fault::BlockInboundCalls
        | Fault::BlockOutboundCalls => {
            machines.set_network_fault(fault, victims, true)?;
        }
        Fault::LowBandwidth => victims.iter().try_for_each(|victim| machines.limit_bandwidth(victim, true))?,
        Fault::HungDisk(_) | Fault::FullDisk(_) | Fault::ReadOnlyDisk(_) => {
            for victim in victims {
                machines.set_disk_fault(fault, victim, true)?;
                if let (Fault::HungDisk(_), Ok(bed)) = (fault, machines.bed()) {
                    injected.frozen.extend(data_disks(bed, fault, victim)?);
                }
            }
        }
        Fault::PowerOff => machines.cut_power(victims)?,
        Fault::CpuLoad => {
            for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) * BUSY_THREADS_PER_CPU {
                let load = Arc::downgrade(&injected.load);
                std::thread::spawn(move || {
                    while load.strong_count() > 0 {
                        std::hint::spin_loop();
                    }
                });
            }
        }
    }
    Ok(injected)
}

impl Injected {
    /// Ends the fault.
    pub fn heal(mut self, machines: &dyn Machines) -> Result<(), FaultError> {
        // If this fails, a victim has died. The others are resumed below.
        let _ = self.throttle.take().map(Throttle::end);
        heal(machines, self.fault, &self.victims.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

/// Ends a fault whose [`Injected`] is gone, or whose injection failed halfway.
pub fn heal(machines: &dyn Machines, fault: Fault, victims: &[&str]) -> Result<(), FaultError> {
    match fault {
        Fault::Kill(program) | Fault::Terminate(program) => {
            victims.iter().try_for_each(|victim| machines.start_program(victim, program))
        }
        Fault::Hang(program) | Fault::Throttle(program) => {
            for victim in victims {
                match signal(&machines.pids(victim, program)?, Signal::SIGCONT) {
                    // Its machine may be reset at any moment.
                    Ok(()) | Err(FaultError::Signal(_, Errno::ESRCH)) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        }
        Fault::Partition => machines.reconnect(victims),
        Fault::DropInbound
        | Fault::DropOutbound
        | Fault::CutLink
        | Fault::OneWay
        | Fault::NoPeers
        | Fault::Flap
        | Fault::BlockInboundCalls
        | Fault::BlockOutboundCalls => machines.set_network_fault(fault, victims, false),
        Fault::LowBandwidth => victims.iter().try_for_each(|victim| machines.limit_bandwidth(victim, false)),
        Fault::HungDisk(_) | Fault::FullDisk(_) | Fault::ReadOnlyDisk(_) => {
            victims.iter().try_for_each(|victim| machines.set_disk_fault(fault, victim, false))
        }
        Fault::PowerOff => machines.restore_power(victims),
        Fault::CpuLoad => Ok(()),
    }
}

fn running(machines: &dyn Machines, victims: &[&str], program: Program) -> Result<Vec<u32>, FaultError> {
    let mut all = Vec::new();
    for victim in victims {
        let pids = machines.pids(victim, program)?;
        // To `kill`, 0 would mean this process's group.
        if pids.is_empty() || pids.iter().any(|pid| pid.cast_signed() <= 1) {
            return Err(FaultError::NotRunning { program, machine: (*victim).to_owned() });
        }
        all.extend(pids);
    }
    Ok(all)
}

/// All are tried, whatever becomes of the first.
fn signal(pids: &[u32], signal: Signal) -> Result<(), FaultError> {
    let send = |pid: &u32| kill(Pid::from_raw(pid.cast_signed()), signal).map_err(|it| FaultError::Signal(*pid, it));
    pids.iter().map(send).fold(Ok(()), Result::and)
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
    use std::process::Command;

    use super::*;
    use crate::hosts::{Bed, BedOptions, HostSpec};

    async fn until(what: &str, condition: impl Fn() -> bool) {
        let met = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(Duration::from_mins(1), met).await.expect(what);
    }

    struct Process(u32);

    impl Machines for Process {
        fn pids(&self, _: &str, program: Program) -> Result<Vec<u32>, FaultError> {
            Ok(if program == Program::Master { vec![self.0] } else { Vec::new() })
        }
    }

    /// Keeps out masters that stay paused when a drill is over.
    #[tokio::test]
    async fn a_process_is_paused_at_times_and_runs_in_the_end() {
        #[expect(clippy::disallowed_methods, reason = "the test signals the child itself")]
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process(child.id());
        let is_paused = || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.0)).unwrap();
            stat.rsplit_once(") ").unwrap().1.starts_with('T')
        };
        for (fault, states) in
            [(Fault::Throttle(Program::Master), &[true, false, true][..]), (Fault::Hang(Program::Master), &[true])]
        {
            let injected = inject(&process, fault, &["m1"]).unwrap();
            for expected in states {
                until("it is paused and resumed in turn", || is_paused() == *expected).await;
            }
            injected.heal(&process).unwrap();
            assert!(!is_paused(), "{fault:?}");
        }
        let error = |fault| inject(&process, fault, &["m1"]).err().unwrap().to_string();
        assert_eq!(error(Fault::Kill(Program::Agent)), "Agent does not run on m1");
        assert_eq!(error(Fault::DropInbound), "this fault needs test hosts");
        inject(&process, Fault::Kill(Program::Master), &["m1"]).unwrap();
        assert!(!child.wait().unwrap().success());
    }

    fn start_hosts(names: [&str; 2]) -> Option<Bed> {
        if let Err(error) = Bed::check(false) {
            barque_prerequisites::missing(&format!("test hosts ({error})"));
            return None;
        }
        let hosts = names.map(|name| HostSpec { name: name.to_owned(), zone: String::new(), docker: false }).into();
        Some(Bed::start(BedOptions { hosts, ..BedOptions::default() }).unwrap())
    }

    #[tokio::test]
    async fn packets_are_dropped_in_the_direction_of_the_fault_until_it_is_healed() {
        let names = ["a", "b"];
        let Some(bed) = start_hosts(names) else { return };
        let [a, b] = names.map(|name| {
            let address = (bed.ipv4(name).unwrap(), 0);
            bed.host(name).unwrap().network().run(|| UdpSocket::bind(address)).unwrap().unwrap()
        });
        let arrives = |from: &UdpSocket, to: &UdpSocket| {
            let token: [u8; 8] = rand::random();
            from.send_to(&token, to.local_addr().unwrap()).unwrap();
            to.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
            let mut received = [0; 8];
            while received != token && to.recv(&mut received).is_ok() {}
            received == token
        };
        for (fault, victims, sender, receiver) in [
            (Fault::DropInbound, &names[..1], &a, &b),
            (Fault::DropOutbound, &names[..1], &b, &a),
            (Fault::OneWay, &names[..], &b, &a),
        ] {
            let injected = inject(&bed, fault, victims).unwrap();
            until("the other direction works", || arrives(sender, receiver)).await;
            assert!(!arrives(receiver, sender), "{fault:?}");
            injected.heal(&bed).unwrap();
            until("it is healed", || arrives(receiver, sender)).await;
        }
        for (fault, victims) in [(Fault::CutLink, &names[..]), (Fault::Flap, &names[..1])] {
            let injected = inject(&bed, fault, victims).unwrap();
            until("both directions are lost", || !arrives(&a, &b) && !arrives(&b, &a)).await;
            injected.heal(&bed).unwrap();
            until("it is healed", || arrives(&a, &b) && arrives(&b, &a)).await;
        }
        assert!(matches!(inject(&bed, Fault::CutLink, &["a"]), Err(FaultError::NeedsTwoVictims(_))));
        assert!(matches!(inject(&bed, Fault::FullDisk(Program::Master), &["a"]), Err(FaultError::NeedsDataDisks)));
    }

    /// Keeps out a one-way firewall that also drops the responses to calls in the other direction.
    #[tokio::test]
    async fn calls_are_blocked_in_one_direction_and_bandwidth_is_limited_until_healed() {
        let names = ["a", "b"];
        let Some(bed) = start_hosts(names) else { return };
        let address = |name: &str| SocketAddr::from((bed.ipv4(name).unwrap(), 6444));
        let _listeners = names.map(|name| {
            let own = address(name);
            bed.host(name).unwrap().network().run(move || TcpListener::bind(own)).unwrap().unwrap()
        });
        let connects = |from: &str, to: &str| {
            let peer = address(to);
            let connect = move || TcpStream::connect_timeout(&peer, Duration::from_millis(200)).is_ok();
            bed.host(from).unwrap().network().run(connect).unwrap()
        };
        for (fault, caller, callee) in [(Fault::BlockInboundCalls, "b", "a"), (Fault::BlockOutboundCalls, "a", "b")] {
            let injected = inject(&bed, fault, &["a"]).unwrap();
            until("the other direction works", || connects(callee, caller)).await;
            assert!(!connects(caller, callee), "{fault:?}");
            injected.heal(&bed).unwrap();
            until("it is healed", || connects(caller, callee)).await;
        }

        let is_limited = |name: &str| {
            let mut tc = bed.host(name).unwrap().command("tc");
            crate::hosts::output(tc.args(["qdisc", "show", "dev", "eth0"]), "").unwrap().contains("rate 10Mbit")
        };
        let injected = inject(&bed, Fault::LowBandwidth, &["a"]).unwrap();
        assert!(is_limited("a") && !is_limited("b"));
        injected.heal(&bed).unwrap();
        assert!(!is_limited("a"));
        heal(&bed, Fault::LowBandwidth, &["a"]).unwrap();
    }

    #[tokio::test]
    async fn a_data_disk_fails_keeps_its_files_and_never_stays_frozen() {
        if let Err(error) = Bed::check(false).and_then(|()| Bed::check_data_disks()) {
            return barque_prerequisites::missing(&format!("test hosts with data disks ({error})"));
        }
        let hosts = vec![HostSpec { name: "a".to_owned(), zone: String::new(), docker: false }];
        let bed = Bed::start(BedOptions { hosts, data_disks: true, ..BedOptions::default() }).unwrap();
        let path = |name: &str| bed.host("a").unwrap().path("/var/lib/barque").join(name);
        let write = |name: &str| std::fs::write(path(name), vec![1_u8; 1 << 20]);
        write("kept").unwrap();
        for fault in [Fault::FullDisk(Program::Master), Fault::ReadOnlyDisk(Program::Master)] {
            let injected = inject(&bed, fault, &["a"]).unwrap();
            assert!(write("new").is_err(), "{fault:?}");
            injected.heal(&bed).unwrap();
            write("new").unwrap();
        }
        let hung = inject(&bed, Fault::HungDisk(Program::Master), &["a"]).unwrap();
        let late = path("late");
        let mut writer = tokio::task::spawn_blocking(move || std::fs::write(late, "x"));
        assert!(tokio::time::timeout(Duration::from_millis(200), &mut writer).await.is_err());
        drop(hung);
        writer.await.unwrap().unwrap();

        let _hung = inject(&bed, Fault::HungDisk(Program::Master), &["a"]).unwrap();
        inject(&bed, Fault::PowerOff, &["a"]).unwrap().heal(&bed).unwrap();
        write("new").unwrap();
        assert!(path("kept").exists());
    }
}
