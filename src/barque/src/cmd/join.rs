//! `barque join`: lets this machine join a cluster. It knows a token and the
//! address of a master; the key that it makes never leaves it.

use barque_admin::bootstrap::{RequestError, client, post, unreadable};
use barque_admin::join::{Admitted, Asked};
use barque_admin::token::Token;
use barque_pki::certificates::FRONT_PROXY_AUTHORITY;
use barque_pki::{PkiError, SERVICE_ACCOUNT_KEY};
use barque_process::files::{self, FileError};
use clap::Args;

use crate::cmd::init::{self, ENCRYPTION_KEYS, FoundError, Newcomer, PlaceArgs};

/// Options of `barque join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The token, from `barque cluster token create`.
    #[arg(env = "BARQUE_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,
    /// A master that is up, or a load balancer over all of them, as in
    /// `https://10.0.0.1:6443`.
    #[arg(long, short = 's')]
    pub server: String,
    /// Name of the new master.
    #[arg(long, env = "BARQUE_NAME")]
    pub name: String,
    /// Host name or address at which others reach this machine.
    #[arg(long)]
    pub address: String,
    /// Further names and addresses for its certificate.
    #[arg(long, value_delimiter = ',')]
    pub also: Vec<String>,
    /// Failure zone that it stands in.
    #[arg(long, env = "BARQUE_ZONE", default_value = "")]
    pub zone: String,
    #[command(flatten)]
    pub place: PlaceArgs,
}

/// Why a machine did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Not a token.
    #[error("that is no token: it looks like barque1.ID.SECRET.HASH and comes from `barque cluster token create`")]
    Token,
    /// The request to the cluster failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// Files and configuration.
    #[error(transparent)]
    Found(#[from] FoundError),
    /// Files.
    #[error(transparent)]
    File(#[from] FileError),
    /// Keys.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// Runs `barque join`.
///
/// # Errors
/// When the cluster cannot be reached or refuses, or files cannot be written.
pub async fn run(args: JoinArgs) -> Result<(), JoinError> {
    let token = Token::parse(&args.token).ok_or(JoinError::Token)?;
    let place = &args.place;
    let server = args.server.trim_end_matches('/');
    let advertise = barque_config::advertised(&args.address, place.cluster_listen.port()).map_err(FoundError::from)?;
    let directory = init::prepare(place)?;
    let (key, request) = barque_pki::new_request()?;
    let names = [args.address.clone(), args.name.clone()].into_iter().chain(args.also.iter().cloned()).collect();
    let asked = Asked {
        token_id: token.id.clone(),
        token_secret: token.secret.clone(),
        name: args.name.clone(),
        address: advertise.clone(),
        zone: args.zone.clone(),
        names,
        request,
    };
    let answer = post(&client(server, &token).await?, server, "/barque/v1/join?networks=true", &asked).await?;
    let admitted: Admitted = serde_json::from_value(answer).map_err(|error| unreadable(server, &error))?;

    let secret = |name: &str, content: &Option<String>| match content {
        Some(content) => files::write_secret(&directory.join(name), content.as_bytes()),
        None => Ok(()),
    };
    files::write_secret(&directory.join("master.key"), key.as_bytes())?;
    files::write(&directory.join("master.crt"), admitted.certificate.as_bytes())?;
    secret("ca.key", &admitted.authority_key)?;
    secret(SERVICE_ACCOUNT_KEY, &admitted.service_account_key)?;
    let encryption_keys = match admitted.role {
        // What a witness stores, nobody else ever reads.
        barque_raft::MemberRole::Witness => Some(barque_raft::KeyRing::new_line()),
        _ => admitted.encryption_keys.clone(),
    };
    secret(ENCRYPTION_KEYS, &encryption_keys)?;
    if let Some(front) = &admitted.front_proxy {
        let authority = directory.join(FRONT_PROXY_AUTHORITY);
        files::create_dir(&authority)?;
        files::write(&authority.join("ca.crt"), front.ca.as_bytes())?;
        if let Some(key) = &front.ca_key {
            files::write_secret(&authority.join("ca.key"), key.as_bytes())?;
        }
        files::write(&directory.join("front-proxy.crt"), front.certificate.as_bytes())?;
        files::write_secret(&directory.join("front-proxy.key"), front.key.as_bytes())?;
    }
    files::write(&directory.join("ca.crt"), admitted.authority.as_bytes())?;
    let master = Newcomer {
        id: admitted.id,
        name: &args.name,
        zone: &args.zone,
        role: admitted.role,
        advertise,
        members: Vec::new(),
        networks: admitted.networks,
        has_front_proxy: admitted.front_proxy.is_some(),
        has_encryption_keys: encryption_keys.is_some(),
    };
    let config = init::configuration(place, master)?;
    let path = init::write_configuration(place, &config)?;
    // The machine is a member by now, so it must be able to start.
    if let Err(error) = config.pod_networks.check_this_machine().await {
        eprintln!("warning: {error}");
    }
    println!("{} joins as {} with the id {}. Start it:", args.name, admitted.role, admitted.id);
    println!("  barque server --config {}", path.display());
    Ok(())
}
