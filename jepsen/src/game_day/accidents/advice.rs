//! What an operator makes of the status. No I/O.
//!
//! Remedies are prose, and often name alternatives. The operator takes the first complete command, but reads
//! "if the present data is right" as a person would: by looking at the data.

use serde::Deserialize;

/// The remedy for a backup in a former bucket. It names no command, because only the operator knows that bucket.
const SET_BUCKET_BACK: &str = "set backup.s3 back";
/// Of a backup's id.
const ID_DIGITS: usize = 8;
/// In a command, for the operator to fill in.
pub const ANY_BACKUP: &str = " --backup ID";

/// A finding about the claim.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Finding {
    pub code: String,
    pub subject: String,
    pub severity: String,
    pub problem: String,
    pub remedy: String,
}

/// What the application serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// Every write that the operator expects.
    Right,
    Stale,
    Down,
}

/// What the operator sees.
#[derive(Debug, Clone)]
pub struct View {
    pub findings: Vec<Finding>,
    pub data: Data,
    /// The machines that are off and have a Node. Later steps bring them back or give them up.
    pub awaited: Vec<&'static str>,
    /// The claim is on one of those, or no machine has power.
    pub lacks_machine: bool,
    /// The status counts the claim as backed up, and today's bucket has no snapshot of it.
    pub overstates_backups: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A `barque volume` command, which may have [`ANY_BACKUP`].
    Run(String),
    /// Backups go to the bucket again that has the backup with this id.
    SetBucketBack(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// Of the finding.
    pub code: String,
    pub action: Action,
    /// It gives something up, so the cluster first gets time to solve the problem itself.
    pub is_drastic: bool,
}

/// What the operator concludes, once it has held for a while.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Conclusion {
    Follow(Advice),
    /// The status is silent about stale data, or overstates the backups.
    Misleading,
    /// The application is down, and nothing is advised.
    Down,
    /// It serves, with a finding that may end by itself or lead to advice.
    Unsettled,
    /// All is well, or it takes a machine that is off.
    Settled,
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_ascii_alphanumeric())
}

impl Finding {
    fn is_warning(&self) -> bool {
        self.severity != "info"
    }

    fn is_about_any(&self, machines: &[&str]) -> bool {
        machines.iter().any(|machine| words(&self.problem).any(|word| word == *machine))
    }
}

impl View {
    pub fn is_warned(&self) -> bool {
        self.findings.iter().any(Finding::is_warning)
    }
}

/// The word after `barque volume`.
pub fn verb(command: &str) -> &str {
    command.split_whitespace().nth(2).unwrap_or_default()
}

pub fn has_flag(command: &str, flag: &str) -> bool {
    command.split_whitespace().any(|word| word == flag)
}

/// The id after `--backup`.
pub fn named_backup(command: &str) -> Option<&str> {
    command.split_whitespace().skip_while(|word| *word != "--backup").nth(1)
}

fn has_placeholder(command: &str) -> bool {
    command.split_whitespace().any(|word| word.chars().all(|letter| letter.is_ascii_uppercase()))
}

fn is_last_resort(command: &str) -> bool {
    matches!(verb(command), "accept" | "forget" | "use-copy" | "delete-copy") || has_flag(command, "--undo")
}

/// Adds the flags that the command itself would ask for.
fn confirmed(command: &str) -> String {
    let flags: &[&str] = match verb(command) {
        // Without `--restore`, it says that the claim could go back to its backup instead of being deleted.
        "abandon" => &["--restore", "--yes"],
        "restore" if has_flag(command, "--cancel") || has_flag(command, "--to") => &[],
        "restore" | "accept" | "forget" | "use-copy" | "delete-copy" => &["--yes"],
        _ => &[],
    };
    let missing = flags.iter().filter(|flag| !has_flag(command, flag));
    missing.fold(command.to_owned(), |command, flag| format!("{command} {flag}"))
}

/// The commands in a remedy that change something, and lack nothing but a backup's id.
fn commands(remedy: &str) -> Vec<&str> {
    let quoted = remedy.split('`').skip(1).step_by(2);
    quoted
        .filter(|command| command.starts_with("barque volume "))
        .filter(|command| !matches!(verb(command), "list" | "backups" | "images" | "dump"))
        .filter(|command| !has_placeholder(&command.replace(ANY_BACKUP, "")))
        .collect()
}

fn advice_of(finding: &Finding, data: Data) -> Option<Advice> {
    let advice = |action: Action, is_drastic: bool| Advice { code: finding.code.clone(), action, is_drastic };
    if data == Data::Down && (finding.problem.contains(SET_BUCKET_BACK) || finding.remedy.contains(SET_BUCKET_BACK)) {
        let is_id = |word: &&str| word.len() == ID_DIGITS && word.chars().all(|digit| digit.is_ascii_hexdigit());
        if let Some(id) = words(&finding.problem).find(is_id) {
            return Some(advice(Action::SetBucketBack(id.to_owned()), true));
        }
    }
    let rank = |command: &str| {
        let keeps_data = verb(command) == "accept" || has_flag(command, "--cancel");
        if keeps_data && data == Data::Right {
            Some(0)
        } else if is_last_resort(command) {
            (data == Data::Down).then_some(3)
        } else if command.contains(ANY_BACKUP) {
            Some(2)
        } else {
            Some(1)
        }
    };
    let ranked = commands(&finding.remedy).into_iter().filter_map(|command| Some((rank(command)?, command)));
    let (_, command) = ranked.min_by_key(|(rank, _)| *rank)?;
    let is_drastic = data != Data::Right && (is_last_resort(command) || has_flag(command, "--cancel"));
    Some(advice(Action::Run(confirmed(command)), is_drastic))
}

pub fn conclude(view: &View) -> Conclusion {
    let (left, open): (Vec<&Finding>, Vec<&Finding>) =
        view.findings.iter().partition(|finding| view.lacks_machine || finding.is_about_any(&view.awaited));
    let advised =
        open.iter().filter(|finding| finding.is_warning()).filter_map(|finding| advice_of(finding, view.data));
    if let Some(advice) = advised.min_by_key(|advice| advice.is_drastic) {
        Conclusion::Follow(advice)
    } else if view.overstates_backups || (view.data == Data::Stale && !view.is_warned()) {
        Conclusion::Misleading
    } else if view.data == Data::Down {
        let is_explained = view.lacks_machine || left.iter().any(|finding| finding.is_warning());
        if is_explained { Conclusion::Settled } else { Conclusion::Down }
    } else if open.iter().any(|finding| finding.is_warning() || finding.code == "VolumeBackupProblem") {
        // With that code, an info is work in progress.
        Conclusion::Unsettled
    } else {
        Conclusion::Settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(problem: &str, remedy: &str, data: Data) -> View {
        let finding = Finding { problem: problem.to_owned(), remedy: remedy.to_owned(), ..Finding::default() };
        View { findings: vec![finding], data, awaited: vec!["h5"], lacks_machine: false, overstates_backups: false }
    }

    #[track_caller]
    fn check(remedy: &str, data: Data, expected: Option<&str>) {
        let action = match conclude(&view("", remedy, data)) {
            Conclusion::Follow(advice) => Some(advice.action),
            _ => None,
        };
        assert_eq!(action, expected.map(|command| Action::Run(format!("barque volume {command}"))));
    }

    #[test]
    fn only_right_data_is_accepted() {
        let remedy = "run `barque volume restore db --backup 5d1c7a90`; if all is right, `barque volume accept db`";
        check(remedy, Data::Stale, Some("restore db --backup 5d1c7a90 --yes"));
        check(remedy, Data::Right, Some("accept db --yes"));
        check("run `barque volume accept db`", Data::Stale, None);
    }

    #[test]
    fn the_first_complete_command_is_taken() {
        let remedy = "see `barque volume list`, `barque volume move db --to NODE` or `barque volume abandon --node h6`";
        check(remedy, Data::Down, Some("abandon --node h6 --restore --yes"));
        check("run `barque volume restore db --backup ID --yes`", Data::Down, Some("restore db --backup ID --yes"));
        check("run `barque volume restore db --cancel`", Data::Right, Some("restore db --cancel"));
        check("run `kubectl delete node h6`", Data::Down, None);
    }

    #[test]
    fn a_copy_is_the_last_resort() {
        let remedy = "run `barque volume use-copy db c1`";
        check(remedy, Data::Stale, None);
        check(remedy, Data::Down, Some("use-copy db c1 --yes"));
        check(&format!("{remedy} or `barque volume move db --to h6`"), Data::Down, Some("move db --to h6"));
    }

    #[test]
    fn a_machine_that_is_off_is_left_to_a_later_step() {
        let waiting = view("node h5 has not responded", "run `barque volume restore db --yes`", Data::Down);
        assert_eq!(conclude(&waiting), Conclusion::Settled);
        assert_eq!(conclude(&View { findings: Vec::new(), ..waiting }), Conclusion::Down);
    }

    #[test]
    fn stale_data_needs_a_warning() {
        let warned = view("", "check the data", Data::Stale);
        assert_eq!(conclude(&warned), Conclusion::Unsettled);
        assert_eq!(conclude(&View { findings: Vec::new(), ..warned }), Conclusion::Misleading);
    }
}
