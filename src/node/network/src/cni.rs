//! Runs external CNI plugins, as the CNI specification (0.3 to 1.1) describes.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use barque_process::run::Run;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::NetworkError;
use crate::attachments::Attachment;
use crate::kernel::{program, veth};

/// Where CNI configuration and plugins are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct CniOptions {
    /// The first `.conflist`, `.conf` or `.json` file here, by name, is used.
    pub config_dir: PathBuf,
    /// Directories with the plugins.
    pub bin_dirs: Vec<PathBuf>,
}

impl Default for CniOptions {
    fn default() -> Self {
        Self { config_dir: "/etc/cni/net.d".into(), bin_dirs: vec!["/opt/cni/bin".into(), "/usr/lib/cni".into()] }
    }
}

/// The plugins of one attachment. It is stored, because DEL must get the
/// configuration that ADD had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Invocation {
    bin_dirs: Vec<PathBuf>,
    /// Each plugin's program and configuration.
    plugins: Vec<(PathBuf, Map<String, Value>)>,
    result: Option<Value>,
}

impl CniOptions {
    /// Reads the configuration. Plugins with the capability `ipRanges` get the
    /// node's ranges.
    pub fn load(&self, pod_cidrs: &[IpNet]) -> Result<Invocation, NetworkError> {
        let dir = &self.config_dir;
        let files =
            std::fs::read_dir(dir).map_err(|error| NetworkError::file(dir, error))?.flatten().map(|it| it.path());
        let file =
            files.filter(|it| it.extension().is_some_and(|it| it == "conflist" || it == "conf" || it == "json")).min();
        let file = file.ok_or_else(|| NetworkError::file(dir, "no CNI configuration"))?;
        let text = barque_input::text::read(&file).map_err(|error| NetworkError::file(&file, error))?;
        self.parse(text.trim_start_matches('\u{feff}'), pod_cidrs).map_err(|problem| NetworkError::file(&file, problem))
    }

    fn parse(&self, text: &str, pod_cidrs: &[IpNet]) -> Result<Invocation, String> {
        let network: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let dirs = self.bin_dirs.iter().map(|dir| dir.to_string_lossy()).collect::<Vec<_>>().join(", ");
        let mut plugins = Vec::new();
        for plugin in network["plugins"].as_array().map_or(std::slice::from_ref(&network), Vec::as_slice) {
            let kind =
                plugin["type"].as_str().filter(|it| !it.contains('/')).ok_or("a plugin's type must be a file name")?;
            let program = self.bin_dirs.iter().map(|dir| dir.join(kind)).find(|path| path.is_file());
            let program = program.ok_or_else(|| format!("the plugin {kind:?} is in none of {dirs}"))?;
            let mut config = plugin.as_object().cloned().unwrap_or_default();
            for key in ["cniVersion", "name"] {
                config.insert(key.to_owned(), network[key].as_str().ok_or_else(|| format!("{key} is missing"))?.into());
            }
            if plugin["capabilities"]["ipRanges"] == true && !pod_cidrs.is_empty() {
                let ranges: Vec<Value> = pod_cidrs.iter().map(|range| json!([{"subnet": range}])).collect();
                config.insert("runtimeConfig".to_owned(), json!({"ipRanges": ranges}));
            }
            plugins.push((program, config));
        }
        if plugins.is_empty() {
            return Err("the list of plugins is empty".to_owned());
        }
        Ok(Invocation { bin_dirs: self.bin_dirs.clone(), plugins, result: None })
    }
}

impl Invocation {
    /// Runs ADD; returns the Pod's addresses, one of each family.
    pub(crate) async fn add(&mut self, attachment: &Attachment, netns: &Path) -> Result<Vec<IpAddr>, NetworkError> {
        let invalid = |message: String| NetworkError::Program { program: "CNI plugin".to_owned(), message };
        for index in 0..self.plugins.len() {
            let output = self.run("ADD", index, attachment, Some(netns)).await?;
            self.result =
                Some(serde_json::from_str(&output).map_err(|error| invalid(format!("invalid result: {error}")))?);
        }
        let ips = self.result.iter().flat_map(|result| {
            let is_primary = |ip: &&Value| {
                ip["interface"]
                    .as_u64()
                    .is_none_or(|index| result["interfaces"][index as usize]["name"] == veth::INTERFACE)
            };
            result["ips"].as_array().into_iter().flatten().filter(is_primary)
        });
        let mut addresses: Vec<_> =
            ips.filter_map(|ip| Some(ip["address"].as_str()?.parse::<IpNet>().ok()?.addr())).collect();
        addresses.dedup_by_key(|address| address.is_ipv4());
        addresses.truncate(2);
        if addresses.is_empty() {
            return Err(invalid("the result has no address; cniVersion must be 0.3.0 or later".to_owned()));
        }
        Ok(addresses)
    }

    /// Runs DEL, in reverse order. `netns` is absent once the sandbox has died.
    pub(crate) async fn del(&self, attachment: &Attachment, netns: Option<&Path>) -> Result<(), NetworkError> {
        let mut result = Ok(());
        for index in (0..self.plugins.len()).rev() {
            result = result.and(self.run("DEL", index, attachment, netns).await.map(drop));
        }
        result
    }

    async fn run(
        &self,
        verb: &str,
        index: usize,
        attachment: &Attachment,
        netns: Option<&Path>,
    ) -> Result<String, NetworkError> {
        let (program, mut config) = self.plugins[index].clone();
        config.extend(self.result.clone().map(|result| ("prevResult".to_owned(), result)));
        let Attachment { sandbox, namespace, name, uid, .. } = attachment;
        let arguments = format!(
            "IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_INFRA_CONTAINER_ID={sandbox};K8S_POD_UID={uid}"
        );
        let mut command = Command::new(&program);
        command
            .envs([
                ("CNI_COMMAND", verb),
                ("CNI_CONTAINERID", sandbox),
                ("CNI_IFNAME", veth::INTERFACE),
                ("CNI_ARGS", &arguments),
            ])
            .env("CNI_NETNS", netns.unwrap_or(Path::new("")))
            .env(
                "CNI_PATH",
                std::env::join_paths(&self.bin_dirs).map_err(|error| NetworkError::file(&program, error))?,
            );
        let input = Value::Object(config).to_string();
        // A plugin runs others, such as the one that assigns addresses.
        let result = Run::new(&mut command, program::TIMEOUT).input(&input).own_group().output().await;
        result.map_err(|error| program::failed(&command, error, false))
    }
}
