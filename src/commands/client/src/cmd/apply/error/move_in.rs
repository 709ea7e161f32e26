//! Why a project was not moved in.

use crate::cmd::image::error::ImageError;

#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    #[error("--move-in takes one Compose project, no other manifests, and one context")]
    Usage,
    #[error(
        "your Docker has neither containers nor volumes of the project {project}; if it has another name there, set \
         COMPOSE_PROJECT_NAME, and if it runs on another machine, set DOCKER_HOST"
    )]
    NotFound { project: String },
    #[error("the cluster already runs this project; to replace it with Docker's, first run `{removal}`")]
    Deployed { removal: String },
    #[error(
        "the cluster already has the claims {claims}, and they may hold data that Docker lacks; if you do not need \
         it, delete them with `{deletion}`, and move in again. If a move was killed, the project is still stopped: \
         first run the commands that it printed, or `docker compose up -d --force-recreate`"
    )]
    HasClaims { claims: String, deletion: String },
    #[error(
        "nothing was stopped: {service} publishes port 80 or 443, which the cluster's Traefik needs for the project's \
         Traefik labels. Remove {service} from the file, and leave its container running; see docs/start/from-compose.md"
    )]
    OwnProxy { service: String },
    #[error("--move-in needs the right to list the namespace's claims")]
    Unlisted,
    #[error("cannot read the answer; in a script, pass --yes")]
    Input(#[source] std::io::Error),
    #[error("nothing was changed; in a script, pass --yes")]
    Declined,
    #[error(
        "nothing was stopped: no node can get {image}: {why}. To send it from your Docker, add --ship with the name in the file; to go on anyway, add --skip-image-check"
    )]
    NoImage { image: String, why: String },
    #[error("nothing was stopped: cannot look for {image} in your Docker")]
    Inspect { image: String, source: ImageError },
    #[error("nothing was stopped: the containers, or the volumes of the images to deploy, are not those of the plan")]
    Changed,
    #[error("the Pods of the project have not ended")]
    StillRuns,
    #[error("the project was not moved in, for the reason above, and is in Docker as it was before this command")]
    Undone,
    #[error("the project was not moved in, and going back is UNFINISHED: run the commands above")]
    NotUndone,
}
