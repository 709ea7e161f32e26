//! The one rule that iptables needs: accept what the nftables table has marked.

use nix::errno::Errno;
use tokio::process::Command;

use super::program;
use crate::NetworkError;
use crate::rules::ACCEPT;

fn rule() -> String {
    format!("-m mark --mark {ACCEPT:#x}/{ACCEPT:#x} -m comment --comment barque -j ACCEPT")
}

async fn run(program: &str, arguments: &str) -> Result<String, NetworkError> {
    program::run(Command::new(program).args(["-w", "5"]).args(arguments.split(' ')), "").await
}

/// The commands that are missing, given the output of `iptables -S`.
fn missing(listing: &str) -> Vec<String> {
    let rule = rule();
    let has = |line: &str| listing.lines().any(|it| it == line);
    // Docker keeps this chain ahead of its own rules. Without it, as with Docker's
    // nftables backend or after a flush, only the policy of FORWARD is in the way.
    let forward = if has("-A FORWARD -j DOCKER-USER") { "DOCKER-USER" } else { "FORWARD" };
    let absent = [forward, "INPUT"].into_iter().filter(|chain| !has(&format!("-A {chain} {rule}")));
    let insert = |chain: &str| {
        // After the administrator's own rules, but before one that ends the chain.
        let prefix = format!("-A {chain} ");
        let rules = listing.lines().filter_map(|line| line.strip_prefix(&prefix));
        let before =
            rules.take_while(|it| !["-j RETURN", "-j DROP", "-j REJECT"].iter().any(|end| it.starts_with(end)));
        format!("-I {chain} {} {rule}", before.count() + 1)
    };
    absent.map(insert).collect()
}

/// Adds the rule where it is missing. A host without the program needs none.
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

/// Removes the rule wherever it is.
pub async fn remove() -> Result<(), NetworkError> {
    for program in ["iptables", "ip6tables"] {
        let listing = run(program, "-S").await.unwrap_or_default();
        for line in listing.lines().filter(|line| line.ends_with(&rule())) {
            run(program, &line.replacen("-A", "-D", 1)).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_follows_the_administrators_and_precedes_the_end_of_the_chain() {
        let places = |listing: &str| missing(listing).iter().map(|it| it.replace(&rule(), "")).collect::<String>();
        assert_eq!(places("-P FORWARD DROP\n-N DOCKER-USER"), "-I FORWARD 1 -I INPUT 1 ");
        let docker = "-A INPUT -i lo -j ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited\n\
            -A FORWARD -j DOCKER-USER\n-A DOCKER-USER -s 192.0.2.1/32 -j DROP\n-A DOCKER-USER -j RETURN";
        assert_eq!(places(docker), "-I DOCKER-USER 2 -I INPUT 2 ");
        assert_eq!(places(&format!("{docker}\n-A DOCKER-USER {0}\n-A INPUT {0}", rule())), "");
    }
}
