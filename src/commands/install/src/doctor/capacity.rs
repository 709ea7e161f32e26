//! The minimum CPU and memory of a machine. docs/operate/production-checklist.md shows the same table.

use std::num::NonZero;

use barque_admin::checks::Finding;

/// What a role needs for itself, without any Pod.
#[derive(Debug, Clone, Copy)]
pub(super) struct Minimum {
    role: &'static str,
    cpus: usize,
    memory_mib: u64,
}

pub(super) const MASTER: Minimum = Minimum { role: "master", cpus: 1, memory_mib: 1024 };
pub(super) const WITNESS: Minimum = Minimum { role: "witness", cpus: 1, memory_mib: 512 };
pub(super) const NODE: Minimum = Minimum { role: "node", cpus: 1, memory_mib: 512 };

/// Linux does not count the memory that it reserves at boot, so this share of the minimum passes.
const VISIBLE_PERCENT: u64 = 80;

pub(super) fn check(roles: &[Minimum]) -> Finding {
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
    match nix::sys::sysinfo::sysinfo() {
        Ok(info) => judge(roles, cpus, info.ram_total() >> 20),
        Err(error) => Finding::warn("capacity", format!("not checked: {error}"), "see `free -m`"),
    }
}

/// Roles on one machine share its CPUs, but not its memory.
fn judge(roles: &[Minimum], cpus: usize, memory_mib: u64) -> Finding {
    let min_cpus = roles.iter().map(|it| it.cpus).max().unwrap_or_default();
    let min_mib: u64 = roles.iter().map(|it| it.memory_mib).sum();
    let message = format!("{cpus} CPU, {memory_mib} MiB of memory");
    if cpus >= min_cpus && memory_mib * 100 >= min_mib * VISIBLE_PERCENT {
        return Finding::ok("capacity", message);
    }
    let names = roles.iter().map(|it| it.role).collect::<Vec<_>>().join(" and ");
    Finding::warn("capacity", message, format!("give a {names} at least {min_cpus} CPU and {min_mib} MiB"))
}

#[cfg(test)]
mod tests {
    use super::super::report::Level;
    use super::*;

    #[test]
    fn a_machine_below_the_minimum_of_its_roles_gets_a_warning() {
        let role = Minimum { role: "r", cpus: 2, memory_mib: 1000 };
        let cases = [(1, 2, 900), (1, 2, 700), (1, 1, 900), (2, 2, 900), (2, 2, 1800)];
        let levels = cases.map(|(roles, cpus, memory_mib)| judge(&vec![role; roles], cpus, memory_mib).level);
        assert_eq!(levels, [Level::Ok, Level::Warn, Level::Warn, Level::Warn, Level::Ok]);
    }

    #[test]
    fn the_manual_has_the_same_minimums() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operate/production-checklist.md");
        let page = std::fs::read_to_string(path).unwrap();
        for Minimum { role, cpus, memory_mib } in [MASTER, WITNESS, NODE] {
            let row = format!("| {role} | {cpus} | {memory_mib} MiB |");
            assert!(page.contains(&row), "{path} lacks {row}");
        }
    }
}
