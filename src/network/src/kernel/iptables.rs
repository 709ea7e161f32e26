//! The rules in iptables: accept what the nftables table has marked, and drop other
//! Pod traffic, so that Pods are not left open if that table is deleted.

use std::process::Command;

use nix::errno::Errno;

use super::program;
use crate::NetworkError;
use crate::rules::ACCEPT;
use crate::topology::POD_PREFIX;

const COMMENT: &str = "-m comment --comment barque -j";
/// Rules that end a chain. ufw logs and rejects in chains that begin with its `after` ones.
const ENDS: [&str; 5] = ["-j RETURN", "-j DROP", "-j REJECT", "-j ufw-after-", "-j ufw6-after-"];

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

/// Adds the rules that are missing. A host without the program needs none.
pub async fn ensure(program: &str) -> Result<(), NetworkError> {
    let listing = match run(program, "-S").await {
        Err(error) if error.is(Errno::ENOENT) => return Ok(()),
        listing => listing?,
    };
    for command in missing(&listing) {
        run(program, &command).await?;
    }
    Ok(())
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
