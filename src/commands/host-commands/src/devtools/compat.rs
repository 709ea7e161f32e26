//! Released ways to run a drill, as adapters to [`execute`].

use barque_drill::{DrillArgs, DrillError, ExtendedDrillArgs};

use crate::devtools::drill::execute;

/// As [`execute`], with only the faults of 0.3.0.
pub async fn run(args: DrillArgs) -> Result<(), DrillError> {
    execute(args.into()).await
}

/// See [`execute`].
pub async fn run_extended(extended: ExtendedDrillArgs) -> Result<(), DrillError> {
    execute(extended).await
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[tokio::test]
    async fn released_drills_open_their_kubeconfig() {
        let missing = concat!(env!("CARGO_MANIFEST_DIR"), "/no-cluster");
        let command = DrillArgs::augment_args(Command::new("drill"));
        let matches = command.try_get_matches_from(["drill", "--kubeconfig", missing]).unwrap();
        let args = || DrillArgs::from_arg_matches(&matches).unwrap();
        for result in [Box::pin(run(args())).await, Box::pin(run_extended(args().into())).await] {
            assert!(format!("{result:?}").contains("no-cluster"), "{result:?}");
        }
    }
}
