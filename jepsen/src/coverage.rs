//! Whether a run tested enough for the absence of violations to mean something.

use crate::nemesis::Fault;

/// What a run did, and what it had to do.
#[derive(Debug, Default)]
pub struct Coverage {
    /// Time under faults.
    pub seconds: u64,
    /// Faults injected.
    pub faults: usize,
    /// Faults required.
    pub least_faults: usize,
    /// Calls answered per second.
    pub rate: u64,
    /// Calls per second required.
    pub least_rate: u64,
    /// An opt-in fault that was named but never injected.
    pub skipped: Option<Fault>,
}

impl Coverage {
    /// All reasons why the run gets no verdict; `None` if it gets one.
    pub fn shortfall(&self) -> Option<String> {
        let Self { seconds, faults, least_faults, rate, least_rate, .. } = self;
        let mut reasons = Vec::new();
        if faults < least_faults {
            reasons.push(format!("{faults} faults were injected in {seconds} s, {least_faults} are required"));
        }
        if rate < least_rate {
            reasons.push(format!("{rate} calls/s were answered, {least_rate} are required"));
        }
        reasons.extend(self.skipped.map(|fault| format!("{} was never injected", fault.name())));
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::plan::Plan;

    fn default_run(faults: usize, seconds: u64) -> Coverage {
        let plan = Plan { time: Duration::from_secs(seconds), ..Plan::default() };
        let least_faults = plan.required_faults(plan.time);
        Coverage { seconds, faults, least_faults, rate: 105, least_rate: plan.least_rate, ..Coverage::default() }
    }

    #[test]
    fn too_few_faults_for_the_length_of_a_run_give_no_verdict() {
        assert_eq!(default_run(52, 180).shortfall(), None);
        assert_eq!(default_run(9, 30).shortfall(), None);
        let reason = default_run(9, 240).shortfall().unwrap();
        assert!(reason.starts_with("9 faults were injected in 240 s"), "{reason}");
    }

    #[test]
    fn every_reason_is_given() {
        let coverage = Coverage { rate: 2, skipped: Some(Fault::LostMinority), ..default_run(52, 180) };
        let expected = "2 calls/s were answered, 10 are required; lost-minority was never injected";
        assert_eq!(coverage.shortfall().as_deref(), Some(expected));
    }
}
