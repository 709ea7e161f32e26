//! Released ways to run a drill, as adapters to [`execute`].

use crate::drill::{DrillArgs, DrillError, ExtendedDrillArgs, execute};

/// As [`execute`], with only the faults of 0.3.0.
pub async fn run(args: DrillArgs) -> Result<(), DrillError> {
    execute(args.into()).await
}

/// See [`execute`].
pub async fn run_extended(extended: ExtendedDrillArgs) -> Result<(), DrillError> {
    execute(extended).await
}
