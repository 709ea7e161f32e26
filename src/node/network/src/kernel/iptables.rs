//! The rules in iptables: accept what the nftables table has marked, and drop other
//! Pod traffic, so that Pods are not left open if that table is deleted.
//!
//! Pods need the accepts only where iptables drops something. Elsewhere a node does
//! without these rules if it cannot have them, as on a kernel without the `xt` modules.

use std::io::ErrorKind;
use std::process::Command;
use std::time::Duration;

use nix::errno::Errno;
use tokio::time::Instant;
use tracing::warn;

use super::{nft, program};
use crate::NetworkError;
use crate::rules::ACCEPT;
use crate::topology::POD_PREFIX;

const COMMENT: &str = "-m comment --comment barque -j";
/// Rules that end a chain. ufw logs and rejects in chains that begin with its `after` ones.
const ENDS: [&str; 5] = ["-j RETURN", "-j DROP", "-j REJECT", "-j ufw-after-", "-j ufw6-after-"];
/// The program may be switched to the other backend while the agent runs.
const BACKEND_TTL: Duration = Duration::from_mins(1);

async fn run(program: &str, arguments: &str) -> Result<String, NetworkError> {
    program::run(Command::new(program).args(["-w", "5"]).args(arguments.split(' ')), "").await
}

/// The commands that are missing, given the output of `iptables -S`.
fn missing(listing: &str) -> Vec<String> {
    let has = |line: &str| listing.lines().any(|it| it == line);
    let mark = format!("--mark {ACCEPT:#x}/{ACCEPT:#x} {COMMENT}");
    // Docker keeps DOCKER-USER ahead of its own rules, except with its nftables
    // backend. FORWARD covers that, and rules that return from DOCKER-USER early.
    let chains = has("-N DOCKER-USER").then_some("DOCKER-USER").into_iter().chain(["FORWARD", "INPUT"]);
    let accepts = chains.map(|chain| (chain, format!("-m mark {mark} ACCEPT")));
    let drops = ["-i", "-o"].map(|side| ("FORWARD", format!("{side} {POD_PREFIX}+ -m mark ! {mark} DROP")));
    let absent = accepts.chain(drops).filter(|(chain, rule)| !has(&format!("-A {chain} {rule}")));
    let insert = |(chain, rule): (&str, String)| {
        // After the administrator's own rules, but before one that ends the chain.
        let prefix = format!("-A {chain} ");
        let rules = listing.lines().filter_map(|line| line.strip_prefix(&prefix));
        let before = rules.take_while(|it| !ENDS.iter().any(|end| it.starts_with(end)));
        format!("-I {chain} {} {rule}", before.count() + 1)
    };
    absent.map(insert).collect()
}

/// The rules of `iptables` or `ip6tables`.
#[derive(Debug)]
pub struct Rules {
    program: &'static str,
    /// Whether the program is known to use nftables. The legacy backend has no generation.
    uses_nftables: bool,
    backend_check_at: Instant,
    /// The generation of nftables before the last successful check.
    verified: Option<u32>,
    /// The generation at which the rules were impossible and not needed, and when to look again regardless.
    waived: Option<(Option<u32>, Instant)>,
}

impl Rules {
    pub fn new(program: &'static str) -> Self {
        Self { program, uses_nftables: false, backend_check_at: Instant::now(), verified: None, waived: None }
    }

    /// Makes iptables pass Pod traffic. That the rules cannot be added is an error only if it may drop some.
    pub async fn open(&mut self, generation: Option<u32>) -> Result<(), NetworkError> {
        if self.waived.is_some_and(|(at, until)| at == generation && Instant::now() < until) {
            return Ok(());
        }
        let was_waived = self.waived.take().is_some();
        let Err(error) = self.ensure(generation).await else { return Ok(()) };
        if may_drop(self.program).await {
            return Err(error);
        }
        if !was_waived {
            warn!(%error, program = self.program, "cannot add rules; Pods work without them, because it drops nothing");
        }
        self.waived = Some((generation, Instant::now() + BACKEND_TTL));
        Ok(())
    }

    /// Adds the rules that are missing, unless the `generation` of nftables shows that nothing has changed.
    async fn ensure(&mut self, generation: Option<u32>) -> Result<(), NetworkError> {
        if Instant::now() >= self.backend_check_at {
            self.uses_nftables = run(self.program, "-V").await.is_ok_and(|version| version.contains("nf_tables"));
            self.backend_check_at = Instant::now() + BACKEND_TTL;
        }
        let generation = generation.filter(|_| self.uses_nftables);
        if generation.is_none() || generation != self.verified {
            add_missing(self.program).await?;
            self.verified = generation;
        }
        Ok(())
    }
}

/// A host without the program needs no rules.
async fn add_missing(program: &str) -> Result<(), NetworkError> {
    let listing = match run(program, "-S").await {
        Err(error) if error.is(Errno::ENOENT) => return Ok(()),
        listing => listing?,
    };
    for command in missing(&listing) {
        run(program, &command).await?;
    }
    Ok(())
}

/// Whether the output of `iptables -S` has another program's policy or rule that may drop a Pod's packet.
fn drops(listing: &str) -> bool {
    let is_foreign = |line: &&str| !line.contains(COMMENT) && line.split(' ').nth(1) != Some("OUTPUT");
    let mut words = listing.lines().filter(is_foreign).flat_map(|line| line.split(' '));
    words.any(|word| matches!(word, "DROP" | "REJECT" | "QUEUE" | "NFQUEUE"))
}

/// False only if the program's filter table is known to drop nothing.
async fn may_drop(program: &str) -> bool {
    if let Ok(listing) = run(program, "-S").await {
        return drops(&listing);
    }
    // The program is unusable, but the kernel tells whether either backend has the table.
    let family = if program == "ip6tables" { "ip6" } else { "ip" };
    let has_legacy = match std::fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names")) {
        Ok(names) => names.lines().any(|name| name == "filter"),
        Err(error) => error.kind() != ErrorKind::NotFound,
    };
    let table = format!("table {family} filter");
    has_legacy || !nft::list(&["tables"]).await.is_ok_and(|tables| tables.lines().all(|line| line != table))
}

/// Removes the rules wherever they are.
pub async fn remove() -> Result<(), NetworkError> {
    for program in ["iptables", "ip6tables"] {
        let listing = run(program, "-S").await.unwrap_or_default();
        for line in listing.lines().filter(|line| line.contains(COMMENT)) {
            run(program, &line.replacen("-A", "-D", 1)).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each run of `false` shows as an error.
    #[tokio::test]
    async fn only_an_unchanged_generation_of_nftables_spares_the_listing() {
        let cases = [(true, Some(7), false), (true, Some(8), true), (true, None, true), (false, Some(7), true)];
        for (uses_nftables, generation, lists) in cases {
            let backend_check_at = Instant::now() + BACKEND_TTL;
            let mut rules =
                Rules { program: "false", uses_nftables, backend_check_at, verified: Some(7), waived: None };
            assert_eq!(rules.ensure(generation).await.is_err(), lists);
            assert_eq!(rules.ensure(generation).await.is_err(), lists, "a failure verifies nothing");
        }
    }

    /// Keeps out a node that gets no Pods because of an iptables that is in nobody's way.
    #[tokio::test]
    async fn an_unusable_program_matters_only_once_its_table_exists() {
        let isolated = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok();
        if !barque_prerequisites::check(isolated && nft::check().await.is_ok(), "root and nftables") {
            return;
        }
        let mut rules = Rules::new("false");
        rules.open(Some(1)).await.unwrap();
        nft::apply("add table ip filter\n").await.unwrap();
        assert!(rules.open(Some(2)).await.is_err());
    }

    #[test]
    fn only_foreign_drops_of_incoming_or_forwarded_packets_count() {
        for (listing, expected) in [
            ("-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-P OUTPUT DROP", false),
            ("-A FORWARD -i bqp+ -m mark ! --mark 0x1000/0x1000 -m comment --comment barque -j DROP", false),
            ("-P INPUT ACCEPT\n-P FORWARD DROP", true),
            ("-A INPUT -j wall\n-A wall -j REJECT --reject-with icmp-host-prohibited", true),
        ] {
            assert_eq!(drops(listing), expected, "{listing}");
        }
    }

    #[test]
    fn the_rules_follow_the_administrators_and_precede_the_end_of_the_chain() {
        let places = |listing: &str| -> Vec<String> {
            missing(listing).iter().map(|it| it.split(" -m").next().unwrap().to_owned()).collect()
        };
        assert_eq!(
            places("-P FORWARD DROP"),
            ["-I FORWARD 1", "-I INPUT 1", "-I FORWARD 1 -i bqp+", "-I FORWARD 1 -o bqp+"]
        );
        let docker = "-N DOCKER-USER\n-A INPUT -i lo -j ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited\n\
            -A FORWARD -j DOCKER-USER\n-A DOCKER-USER -s 192.0.2.1/32 -j DROP\n-A DOCKER-USER -j RETURN";
        assert_eq!(places(docker)[..3], ["-I DOCKER-USER 2", "-I FORWARD 2", "-I INPUT 2"]);
        let ufw = "-A INPUT -j ufw-before-input\n-A INPUT -j ufw-after-input\n-A INPUT -j ufw-reject-input";
        assert_eq!(places(ufw)[1], "-I INPUT 2");
        let added = missing(docker).join("\n").replace("-I", "-A").replace(" 2 ", " ");
        assert!(missing(&format!("{docker}\n{added}")).is_empty());
    }
}
