//! An agent's whole configuration, and the layout of its file.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use barque_eviction::images::ImageGcOptions;
use barque_eviction::shutdown::ShutdownOptions;
use barque_eviction::thresholds::EvictionOptions;
use barque_input::{Problem, from_value};
use barque_network::external::ExternalTraffic;
use barque_settings::{AgentError, ConfigError, Defaults, LogConfig, Source, UpgradesConfig, check_provider_id};
use barque_watchdog::FencingOptions;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::options::{Options, RuntimeOptions, Tls};

/// An agent's configuration (`barque agent --config FILE`).
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeConfig {
    /// The options of 0.3.0.
    #[serde(flatten)]
    pub options: Options,
    /// Log output.
    pub log: LogConfig,
    /// Whether new Pods do without a sandbox container where the engine allows it (RFD 0028).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub mount_namespaces: bool,
    /// The Node's `spec.providerID`, by which a cloud's CSI driver finds the machine.
    #[serde(rename = "providerID", skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
}

impl From<Options> for NodeConfig {
    fn from(options: Options) -> Self {
        Self { options, ..Self::default() }
    }
}

impl NodeConfig {
    /// Reads a file, without validating the result.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::load(Source::read(path, &[])?, |_| Ok(()))
    }

    /// Deserializes a file and lets `finish` adjust and validate it.
    pub fn load(source: Source, finish: impl Fn(&mut Self) -> Result<(), ConfigError>) -> Result<Self, ConfigError> {
        source.abbreviating("runtime", &["docker", "simulated"]).parse_with(|document| {
            let mut config = Self::parse(document)?;
            for master in &mut config.options.masters {
                if let Some(address) = master.strip_prefix("https://") {
                    *master = address.trim_end_matches('/').into();
                }
            }
            finish(&mut config)?;
            Ok(config)
        })
    }

    /// Reads the document of a file.
    pub fn parse(mut document: Value) -> Result<Self, Problem> {
        let log = document.as_object_mut().and_then(|map| map.remove("log"));
        let log = log.map(from_value::<LogConfig>).transpose().map_err(|problem| problem.within("log"))?;
        let has_lease = document.pointer("/fencing/leaseSeconds").is_some();
        let mut config = from_value::<NodeFile>(document)?.with_log(log.unwrap_or_default());
        if !has_lease {
            config.options.fencing.lease_seconds = config.options.default_fencing().lease_seconds;
        }
        Ok(config)
    }

    /// The document of a file. Options that earlier versions lack are left out unless they are set.
    pub fn document(&self) -> Value {
        let mut document = serde_json::to_value(self).expect("options are plain data");
        // Whether the section can be left out depends on the generation.
        if self.options.fencing != self.options.default_fencing() {
            document["fencing"] = serde_json::to_value(&self.options.fencing).expect("options are plain data");
        } else if let Some(map) = document.as_object_mut() {
            map.retain(|key, _| key != "fencing");
        }
        document
    }

    /// Checks what the types do not.
    pub fn check(&self) -> Result<(), AgentError> {
        self.options.check()?;
        check_provider_id(self.provider_id.as_deref())
    }
}

/// Declares the file's layout, given the fields of [`Options`]. Reading with `#[serde(flatten)]` would accept
/// unknown options and lose the path of a wrong one.
macro_rules! layout {
    ($($shared:ident: $kind:ty,)*) => {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase", default, deny_unknown_fields, expecting = "struct Options")]
        struct NodeFile {
            $($shared: $kind,)*
            mount_namespaces: bool,
            #[serde(rename = "providerID")]
            provider_id: Option<String>,
        }

        impl Default for NodeFile {
            fn default() -> Self {
                let options = Options::default();
                Self { $($shared: options.$shared,)* mount_namespaces: false, provider_id: None }
            }
        }

        impl NodeFile {
            fn with_log(self, log: LogConfig) -> NodeConfig {
                let options = Options { $($shared: self.$shared,)* };
                NodeConfig { options, log, mount_namespaces: self.mount_namespaces, provider_id: self.provider_id }
            }
        }
    };
}

layout! {
    node_name: String,
    masters: Vec<String>,
    data_dir: PathBuf,
    tls: Tls,
    runtime: RuntimeOptions,
    labels: BTreeMap<String, String>,
    zones: Vec<String>,
    region: Option<String>,
    address: Option<IpAddr>,
    address_name: Option<String>,
    external_address: Option<IpAddr>,
    dial_out: bool,
    logs_listen: SocketAddr,
    cluster_dns: Vec<IpAddr>,
    cluster_domain: String,
    cni: Option<barque_network::cni::CniOptions>,
    external_traffic: ExternalTraffic,
    kubelet_dir: Option<PathBuf>,
    max_pods: u32,
    reserved_cpu: Option<String>,
    reserved_memory: Option<String>,
    reserved_pids: Option<u64>,
    eviction: EvictionOptions,
    image_gc: ImageGcOptions,
    shutdown: ShutdownOptions,
    fence_after_seconds: Option<u64>,
    fencing: FencingOptions,
    defaults: Defaults,
    upgrades: UpgradesConfig,
    sessions_per_connection: usize,
    certificate_check_seconds: u64,
}
