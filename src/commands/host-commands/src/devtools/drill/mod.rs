//! `barque drill` with the places that need this machine: `--dir` and `--docker`. The drill itself is [`barque_drill`].

mod dev_members;
mod dev_place;
mod docker;
mod docker_place;

use barque_drill::{Drill, DrillArgs, DrillError, Place, Prompt};
use dev_place::DevPlace;
use docker_place::DockerPlace;

/// Runs `barque drill`.
///
/// # Errors
/// When it cannot be done, and when the cluster failed it.
pub async fn run(args: DrillArgs) -> Result<(), DrillError> {
    let drill = Drill::connect(args).await?;
    let (args, injections) = (drill.args(), drill.injections());
    let place: Box<dyn Place> = match (&args.dir, &args.docker) {
        (Some(dir), _) => Box::new(DevPlace::open(dir, &injections)?),
        (None, Some(label)) => Box::new(DockerPlace::open(label.as_deref(), &injections, drill.members()).await?),
        (None, None) => Box::<Prompt>::default(),
    };
    drill.run(place).await
}
