//! Writes a master's credentials and configuration: for a new cluster, or as an existing one hands them out.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use barque_admin::bootstrap::{connect, unreadable};
use barque_admin::join::{Asked, ClusterNetworks, PROTOCOL_VERSION};
use barque_admin::kubeconfig::{self, Endpoint};
use barque_admin::paths::{MASTER_CONFIG, MASTER_DATA, MASTER_DIR};
use barque_admin::routes::Join;
use barque_api::world::World;
use barque_config::cluster_settings::{self, ClusterSettings};
use barque_config::migrate::IMPLIED;
use barque_config::{ApiConfig, ClusterConfig, FrontProxyConfig, ServerConfig, TlsConfig};
use barque_master_core::replica;
use barque_model::member::MemberRole;
use barque_pki::certificates::FRONT_PROXY_AUTHORITY;
use barque_pki::{Authority, CertificatePaths, SERVICE_ACCOUNT_KEY, Subject};
use barque_process::{errln, files};
use barque_raft::recovery;
use barque_raft_model::options::Member;
use barque_store::MasterId;
use serde_json::{Value, json};

use crate::config_file::{self, Detail};
use crate::error::Error;
use crate::installed::API_PORT;
use crate::invitation::Invitation;

pub(crate) const ENCRYPTION_KEYS: &str = "encryption.keys";
pub(crate) const PKI: &str = "pki";
/// In `pki`, while a join writes its files. It holds the member's name.
const JOINING: &str = "joining";
/// In `pki`: the URL at which this master joined. Until it has received the membership, it knows no other master.
const JOIN_SERVER: &str = "join-server";
const CLUSTER_PORT: u16 = 6444;
/// The id of a cluster's first master.
const FIRST: u64 = 1;
/// A master of 0.6.0 does not say whether it allows upgrades. From this `defaults` on, those that joined it did.
const DEFAULTS_WITH_UPGRADES: u8 = 3;

/// What the cluster knows a machine as.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Its name.
    pub name: String,
    /// Host name or address at which others reach it.
    pub address: String,
    /// Further names and addresses for its certificate.
    pub also: Vec<String>,
    /// Its failure zone, or "".
    pub zone: String,
}

/// A master's directories and ports.
#[derive(Debug, Clone)]
pub struct Place {
    /// For credentials and configuration.
    pub dir: PathBuf,
    /// For its data.
    pub data_dir: PathBuf,
    /// For clients.
    pub api_listen: SocketAddr,
    /// For other masters and agents.
    pub cluster_listen: SocketAddr,
}

impl Default for Place {
    fn default() -> Self {
        let any = |port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
        Self {
            dir: MASTER_DIR.into(),
            data_dir: MASTER_DATA.into(),
            api_listen: any(API_PORT),
            cluster_listen: any(CLUSTER_PORT),
        }
    }
}

/// Fails if there are files of a master.
pub fn check_absent(place: &Place) -> Result<(), Error> {
    if let Some(path) = [MASTER_CONFIG, "pki/ca.crt"].iter().map(|name| place.dir.join(name)).find(|path| path.exists())
    {
        return Err(Error::MasterExists(path));
    }
    if place.data_dir.exists() {
        let entries = std::fs::read_dir(&place.data_dir).map_err(Error::file("read", &place.data_dir))?;
        // A disk of its own has lost+found, and a reset may keep the backups and the audit log.
        let harmless = ["lost+found", "audit", barque_config::BackupConfig::DEFAULT_DIRECTORY];
        if entries.flatten().any(|entry| harmless.iter().all(|name| entry.file_name() != *name)) {
            return Err(Error::DataExists(place.data_dir.clone()));
        }
    }
    Ok(())
}

/// Lets a replacement write over the files of its interrupted attempt, which [`check_absent`] would refuse.
pub fn discard_interrupted_join(place: &Place, invitation: &Invitation) -> Result<(), Error> {
    let (marker, ca) = (place.dir.join(PKI).join(JOINING), place.dir.join(PKI).join("ca.crt"));
    if invitation.replaces.is_some() && marker.exists() && ca.exists() && !place.dir.join(MASTER_CONFIG).exists() {
        let settings = place.data_dir.join("settings");
        if settings.exists() {
            std::fs::remove_dir_all(&settings).map_err(Error::file("remove", &settings))?;
        }
        files::remove(&ca)?;
    }
    Ok(())
}

/// The name of the member whose join into `dir` was interrupted. It is empty if an older version began the join.
pub(crate) fn interrupted_join(dir: &Path) -> Option<String> {
    files::read_text(&dir.join(PKI).join(JOINING)).ok().filter(|_| !dir.join(MASTER_CONFIG).exists())
}

/// The URL at which this master joined, if that was recorded.
pub(crate) fn join_server(config: &ServerConfig) -> Option<String> {
    files::read_text(&config.tls.ca.with_file_name(JOIN_SERVER)).ok()
}

/// Initializes a cluster: its CA, shared keys, and data in which this master is the only member.
/// `server` is the URL for the kubeconfig.
pub async fn init(
    identity: &Identity,
    place: &Place,
    networks: ClusterNetworks,
    server: Option<String>,
    detail: Detail,
) -> Result<ServerConfig, Error> {
    let advertise = barque_config::advertised(&identity.address, place.cluster_listen.port())?;
    // Before any file is written, so that the command can be repeated with other ranges.
    networks.pod_networks.settings(&networks.services)?;
    networks.wireguard.check(&networks.pod_networks)?;
    networks.pod_networks.check_host(&identity.name, &advertise)?;
    networks.pod_networks.check_this_machine().await?;
    networks.check_virtual_ips(&advertise, place.api_listen)?;
    barque_config::check_vip_segment(networks.vip).await?;
    let names: Vec<String> = [identity.address.clone(), identity.name.clone()]
        .into_iter()
        .chain(identity.also.iter().cloned())
        .chain(networks.api_addresses())
        .collect();
    let subject = Subject::master(FIRST, &names);
    // A trial, so that a bad name leaves no CA behind.
    barque_pki::request_for(&subject)?;
    check_absent(place)?;
    let pki = place.dir.join(PKI);
    files::create_dir(&pki)?;
    let now = World::system().now();
    let authority = Authority::open_or_create(&pki, now)?;
    authority.ensure(&CertificatePaths::new(&pki, "master"), &subject, now)?;
    files::write_secret(&pki.join(ENCRYPTION_KEYS), barque_raft_model::vault::KeyRing::new_line().as_bytes())?;
    // Whoever has a certificate of this authority may speak for everybody.
    let front_authority = Authority::open_or_create(&pki.join(FRONT_PROXY_AUTHORITY), now)?;
    front_authority.ensure(&CertificatePaths::new(&pki, "front-proxy"), &Subject::front_proxy(), now)?;

    let own = Member {
        id: MasterId(FIRST),
        name: identity.name.clone(),
        address: advertise.clone(),
        zone: identity.zone.clone(),
        ..Member::default()
    };
    let master = Newcomer {
        id: FIRST,
        name: &identity.name,
        zone: &identity.zone,
        role: MemberRole::Voter,
        advertise,
        networks,
        has_front_proxy: true,
        has_encryption_keys: true,
        allows_upgrades: true,
    };
    let config = configuration(place, master)?;
    write_kubeconfig(place, &config, &identity.address, server)?;
    recovery::found(&replica::replica_options(&config)?, &own)?;
    let settings = first_settings(&config, detail);
    cluster_settings::propose(&config.data_dir, &settings, "install")?;
    // The file comes last: with it the machine counts as set up.
    write_configuration(place, &config, &settings, None, detail)?;
    Ok(config)
}

/// A new cluster's settings. The flags for add-ons are always among them, and the others unless the file has all options.
fn first_settings(config: &ServerConfig, detail: Detail) -> ClusterSettings {
    let chosen = ClusterSettings::of(config);
    let mut settings = if detail == Detail::Chosen { chosen.clone() } else { ClusterSettings::default() };
    for option in IMPLIED {
        settings.set(option, chosen.get(option).cloned().unwrap_or_default());
    }
    settings.add_missing(&ClusterSettings::for_new_cluster());
    settings
}

/// Whether nobody has chosen more in them than the add-ons.
fn are_first_settings(settings: &ClusterSettings) -> bool {
    let mut settings = settings.clone();
    for option in IMPLIED {
        settings.set(option, Value::Bool(true));
    }
    settings.is_seed()
}

/// Joins a cluster. The private key never leaves this machine.
pub async fn join(
    identity: &Identity,
    place: &Place,
    invitation: &Invitation,
    detail: Detail,
) -> Result<ServerConfig, Error> {
    let Invitation { token, server, .. } = invitation;
    let advertise = barque_config::advertised(&identity.address, place.cluster_listen.port())?;
    discard_interrupted_join(place, invitation)?;
    check_absent(place)?;
    // Before the cluster gains a member whose files cannot be written.
    files::create_dir(&place.dir)?;
    tempfile::tempfile_in(&place.dir).map_err(Error::file("write to", &place.dir))?;
    let (key, request) = barque_pki::new_request()?;
    let names =
        [identity.address.clone(), identity.name.clone()].into_iter().chain(identity.also.iter().cloned()).collect();
    let body = Asked {
        token_id: token.id.clone(),
        token_secret: token.secret.clone(),
        name: identity.name.clone(),
        address: advertise.clone(),
        zone: identity.zone.clone(),
        names,
        request,
        replace: invitation.replaces.clone(),
    };
    let request = Join { networks: true, defaults: PROTOCOL_VERSION.to_string(), body };
    let admitted = invitation.post(&connect(server, token).await?, request).await?;

    let settings = admitted.settings.clone().map(serde_json::from_value::<ClusterSettings>).transpose();
    let settings = settings.map_err(|error| unreadable(server, &error))?;

    let directory = place.dir.join(PKI);
    files::create_dir(&directory)?;
    files::write(&directory.join(JOINING), identity.name.as_bytes())?;
    files::write(&directory.join(JOIN_SERVER), server.as_bytes())?;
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
        MemberRole::Witness => Some(barque_raft_model::vault::KeyRing::new_line()),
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
    let mut networks = admitted.networks;
    let defaults = networks.defaults;
    let on_segment = barque_config::check_vip_segment(networks.vip).await;
    let usable = networks.check_virtual_ips(&advertise, place.api_listen).inspect_err(|_| networks.vip = None);
    if let Err(error) = usable.and(on_segment) {
        errln!("warning: this master will not hold the API's virtual IP: {error}");
    }
    let master = Newcomer {
        id: admitted.id,
        name: &identity.name,
        zone: &identity.zone,
        role: admitted.role,
        advertise,
        networks,
        has_front_proxy: admitted.front_proxy.is_some(),
        has_encryption_keys: encryption_keys.is_some(),
        allows_upgrades: admitted.upgrades_enabled.unwrap_or(defaults >= Some(DEFAULTS_WITH_UPGRADES)),
    };
    let config = configuration(place, master)?;
    if admitted.authority_key.is_some() {
        write_kubeconfig(place, &config, &identity.address, None)?;
    }
    if let Some(settings) = &settings {
        cluster_settings::inherit(&config.data_dir, settings)?;
    }
    let settings = settings.unwrap_or_default();
    let detail = if are_first_settings(&settings) { detail } else { Detail::Chosen };
    write_configuration(place, &config, &settings, defaults, detail)?;
    if admitted.cluster_id != barque_pki::cluster_id(&admitted.authority) {
        barque_pki::trust::remember(&config.data_dir, &admitted.cluster_id, &admitted.authority)?;
    }
    files::remove(&directory.join(JOINING))?;
    // The machine is a member by now, so it must be able to start.
    if let Err(error) = config.pod_networks.check_this_machine().await {
        errln!("warning: {error}");
    }
    Ok(config)
}

/// Who a new master is.
pub(crate) struct Newcomer<'a> {
    pub id: u64,
    pub name: &'a str,
    pub zone: &'a str,
    pub role: MemberRole,
    /// `host:port` for other masters.
    pub advertise: String,
    pub networks: ClusterNetworks,
    pub has_front_proxy: bool,
    pub has_encryption_keys: bool,
    pub allows_upgrades: bool,
}

/// A master's configuration over the files in its directory.
pub(crate) fn configuration(place: &Place, master: Newcomer<'_>) -> Result<ServerConfig, Error> {
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let pki = absolute(&place.dir).join(PKI);
    let own = CertificatePaths::new(&pki, "master");
    let front = CertificatePaths::new(&pki, "front-proxy");
    let mut config = ServerConfig::minimal(
        master.id,
        master.name,
        absolute(&place.data_dir),
        ApiConfig { listen: place.api_listen, advertise: None },
        ClusterConfig { listen: place.cluster_listen, advertise: Some(master.advertise) },
        TlsConfig { ca: pki.join("ca.crt"), ca_key: None, certificate: own.certificate, key: own.key },
    );
    master.zone.clone_into(&mut config.zone);
    config.role = Some(master.role);
    config.pod_networks = master.networks.pod_networks;
    config.services = master.networks.services;
    config.load_balancers = master.networks.load_balancers;
    config.vip = master.networks.vip;
    config.upgrades.enabled = master.allows_upgrades;
    config.ingress = master.networks.ingress;
    config.volumes = master.networks.volumes;
    config.failover = master.networks.failover;
    config.wireguard = master.networks.wireguard;
    if master.has_front_proxy {
        let ca = pki.join(FRONT_PROXY_AUTHORITY).join("ca.crt");
        config.front_proxy = Some(FrontProxyConfig { ca, certificate: front.certificate, key: front.key });
    }
    if master.has_encryption_keys {
        config.storage.encryption_keys = Some(pki.join(ENCRYPTION_KEYS));
    }
    config.check()?;
    Ok(config)
}

/// Writes [`own_options`].
pub(crate) fn write_configuration(
    place: &Place,
    config: &ServerConfig,
    settings: &ClusterSettings,
    defaults: Option<u8>,
    detail: Detail,
) -> Result<(), Error> {
    let own = own_options(config, settings, defaults);
    let parse = |document| effective(document, settings, &config.data_dir);
    Ok(config_file::write(&place.dir.join(MASTER_CONFIG), &own, detail, parse)?)
}

fn effective(mut document: Value, settings: &ClusterSettings, data_dir: &Path) -> Option<ServerConfig> {
    settings.underlay(&mut document, data_dir);
    ServerConfig::parse(document).ok()
}

/// Only what the cluster's settings do not say: the file would win over every later change.
///
/// `defaults` is that of a master of 0.6.0 which has admitted this one. It stays in the file if it switches something
/// on, because unlike the options that it stands for, it yields to the cluster's settings.
fn own_options(config: &ServerConfig, settings: &ClusterSettings, defaults: Option<u8>) -> Value {
    let (mut own, mut held, chosen) = (config.document(), settings.clone(), ClusterSettings::of(config));
    // Otherwise this master would install an add-on that the admitting master's file switches off.
    for option in IMPLIED {
        if chosen.get(option).is_some_and(|value| settings.get(option) != Some(value)) {
            held.set(option, Value::Null);
        }
    }
    held.remove_from(&mut own);
    if settings.get("vip").is_some() && !config.api.listen.ip().is_unspecified() {
        // It cannot serve that address.
        own["vip"] = Value::Null;
    }
    let Some(defaults) = defaults else { return own };
    let mut with_defaults = own.clone();
    with_defaults["defaults"] = json!(defaults);
    let meaning = |document: &Value| effective(document.clone(), settings, &config.data_dir);
    if meaning(&with_defaults) == meaning(&own) { own } else { with_defaults }
}

/// Writes an administrator's kubeconfig. Its current context names `server`, else the
/// virtual IP, else this master; in the first two cases the context `local` does.
pub(crate) fn write_kubeconfig(
    place: &Place,
    config: &ServerConfig,
    address: &str,
    server: Option<String>,
) -> Result<(), Error> {
    let (pki, port) = (place.dir.join(PKI), place.api_listen.port());
    let authority = Authority::open(&pki.join("ca.crt"), &pki.join("ca.key"))?;
    let administrator = CertificatePaths::new(&pki, "admin");
    authority.ensure(&administrator, &Subject::administrator(), World::system().now())?;
    let shared = server.or_else(|| config.vip.map(|vip| format!("https://{}", SocketAddr::new(vip, port))));
    let urls = shared.into_iter().chain([format!("https://{}", barque_config::advertised(address, port)?)]);
    let endpoints: Vec<_> =
        urls.zip(["barque", "local"]).map(|(url, context)| Endpoint { context: context.into(), url }).collect();
    let path = place.dir.join("kubeconfig");
    kubeconfig::write(&path, &endpoints, &authority.certificate_pem, &administrator)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(ingress: Option<bool>) -> ServerConfig {
        let yaml = "{id: 1, name: m, dataDir: /d, api: {listen: '0.0.0.0:1'}, cluster: {listen: '0.0.0.0:2'}, \
                    tls: {ca: a, certificate: b, key: c}}";
        let mut config: ServerConfig = serde_yaml::from_str(yaml).unwrap();
        config.ingress.enabled = ingress;
        config
    }

    #[test]
    fn the_addons_of_a_new_cluster_are_in_its_settings_and_not_in_the_file() {
        for (flag, detail) in [(None, Detail::Full), (Some(false), Detail::Full), (Some(false), Detail::Chosen)] {
            let settings = first_settings(&config(flag), detail);
            assert!(are_first_settings(&settings));
            let own = own_options(&config(flag), &settings, None);
            assert!(own.pointer("/ingress/enabled").is_none() && own.get("defaults").is_none(), "{own}");
            let running = effective(own, &settings, Path::new("/d")).unwrap();
            assert_eq!((running.ingress.enabled, running.load_balancers.enabled), (flag.or(Some(true)), Some(true)));
        }
    }

    #[test]
    fn a_joining_master_has_the_ingress_of_the_one_that_admits_it() {
        let (none, new) = (ClusterSettings::default(), ClusterSettings::for_new_cluster());
        for (admitting, settings, defaults, in_file, expected) in [
            (Some(true), &new, None, (false, false), Some(true)),
            (Some(false), &new, None, (true, false), Some(false)),
            (None, &none, Some(4), (false, true), Some(true)),
            (None, &none, Some(1), (false, false), None),
            (Some(true), &new, Some(4), (false, false), Some(true)),
        ] {
            let own = own_options(&config(admitting), settings, defaults);
            assert_eq!((own["ingress"]["enabled"].is_boolean(), own.get("defaults").is_some()), in_file, "{own}");
            assert_eq!(effective(own, settings, Path::new("/d")).unwrap().ingress.enabled, expected);
        }
    }

    #[test]
    fn a_replacement_discards_only_the_files_of_an_interrupted_join() {
        let token = format!("barque1.abcdef.{}.{}", "0".repeat(32), "0".repeat(64));
        let invitation = Invitation::parse(&token, "https://127.0.0.1:6443").unwrap().replacing(Some("m3".to_owned()));
        for (other, stays) in [("pki/joining", false), ("pki/ca.key", true), ("pki/joining server.yaml", true)] {
            let dir = tempfile::tempdir().unwrap();
            let place = Place { dir: dir.path().to_owned(), data_dir: dir.path().join("data"), ..Place::default() };
            files::create_dir(&place.dir.join(PKI)).unwrap();
            for name in other.split(' ').chain(["pki/ca.crt"]) {
                files::write(&place.dir.join(name), b"").unwrap();
            }
            discard_interrupted_join(&place, &invitation).unwrap();
            assert_eq!(place.dir.join("pki/ca.crt").exists(), stays, "{other}");
            assert_eq!(check_absent(&place).is_err(), stays, "{other}");
        }
    }
}
