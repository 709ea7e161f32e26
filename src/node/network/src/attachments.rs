//! Which sandbox has which addresses. Each attachment is a file, written before its
//! interface is created and removed after it is gone, so a crash leaks nothing.
//! The files are not synced: a machine that loses them has lost its sandboxes too.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use barque_process::blocking;
use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::NetworkError;
use crate::cni::Invocation;
use crate::records::{Protocol, digest};
use crate::topology::{POD_PREFIX, nth};

/// Offset of a range's first Pod address, after the network and the gateway.
const FIRST: u32 = 2;
/// At most this many bits of a range are used.
const MAX_HOST_BITS: u8 = 16;

/// A sandbox on the network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attachment {
    /// The sandbox's container id.
    pub sandbox: String,
    /// Namespace of its Pod.
    pub namespace: String,
    /// Name of its Pod.
    pub name: String,
    /// Uid of its Pod.
    pub uid: String,
    /// Ports of the node that are forwarded to it.
    pub host_ports: Vec<HostPort>,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// Set if a CNI plugin owns the interface.
    pub cni: Option<Invocation>,
    /// Whether set-up ran to its end.
    pub complete: bool,
}

/// A `hostPort`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostPort {
    /// The protocol.
    pub protocol: Protocol,
    /// One address of the node, all of one family if unspecified, or all if absent.
    pub address: Option<IpAddr>,
    /// The node's port.
    pub port: u16,
    /// The Pod's port.
    pub target: u16,
}

impl Attachment {
    /// Name of the host's end of its interface.
    pub fn interface(&self) -> String {
        interface(&self.sandbox)
    }
}

fn interface(sandbox: &str) -> String {
    format!("{POD_PREFIX}{:012x}", digest(sandbox.as_bytes()) >> 80)
}

fn path(dir: &Path, sandbox: &str) -> PathBuf {
    dir.join("attachments").join(interface(sandbox)).with_extension("json")
}

/// The addresses of a sandbox whose set-up is complete; none otherwise.
pub fn addresses(dir: &Path, sandbox: &str) -> Result<Vec<IpAddr>, NetworkError> {
    let attachment: Option<Attachment> = read(&path(dir, sandbox))?;
    Ok(attachment.filter(|it| it.complete).map(|it| it.addresses).unwrap_or_default())
}

/// Reads a JSON file; `None` if it is missing, or was cut short by a power loss.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, NetworkError> {
    match fs::read(path).map(|json| serde_json::from_slice(&json)) {
        Ok(Ok(value)) => Ok(Some(value)),
        Ok(Err(error)) if error.is_data() => Err(NetworkError::file(path, format!("unknown format: {error}"))),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(NetworkError::file(path, error)),
        _ => Ok(None),
    }
}

/// Replaces a JSON file atomically. It gives up on a hung disk, because updates of the rules wait for it.
pub(crate) fn write(path: &Path, value: &impl Serialize) -> Result<(), NetworkError> {
    let json = serde_json::to_vec(value).map_err(|error| NetworkError::file(path, error))?;
    let (new, target) = (path.with_extension("new"), path.to_owned());
    blocking::write_within(path, blocking::WRITE_TIMEOUT, move || {
        fs::write(&new, json).and_then(|()| fs::rename(&new, target))
    })
    .map_err(|error| NetworkError::file(path, error))
}

/// Removes a sandbox's file. It takes no lock, so that a hung disk does not stop updates of the rules.
pub(crate) fn remove(dir: &Path, sandbox: &str) -> Result<(), NetworkError> {
    let file = path(dir, sandbox);
    match blocking::in_place(|| fs::remove_file(&file)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(NetworkError::file(&file, error)),
        _ => Ok(()),
    }
}

/// The attachments of a node, and its address allocator.
#[derive(Debug)]
pub(crate) struct Attachments {
    dir: PathBuf,
    all: BTreeMap<String, Attachment>,
}

impl Attachments {
    pub fn open(dir: &Path) -> Result<Self, NetworkError> {
        use std::os::unix::fs::DirBuilderExt as _;
        let files = dir.join("attachments");
        let failed = |error: std::io::Error| NetworkError::file(&files, error);
        // CNI configurations may hold credentials.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&files).map_err(failed)?;
        let mut all = BTreeMap::new();
        for entry in fs::read_dir(&files).map_err(failed)? {
            let file = entry.map_err(failed)?.path();
            match read::<Attachment>(&file)?.filter(|it| path(dir, &it.sandbox) == file) {
                Some(attachment) => drop(all.insert(attachment.sandbox.clone(), attachment)),
                None => fs::remove_file(&file).map_err(failed)?,
            }
        }
        Ok(Self { dir: dir.to_owned(), all })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Attachment> {
        self.all.values()
    }

    pub fn put(&mut self, attachment: &Attachment) -> Result<(), NetworkError> {
        write(&path(&self.dir, &attachment.sandbox), attachment)?;
        self.all.insert(attachment.sandbox.clone(), attachment.clone());
        Ok(())
    }

    /// Frees the addresses of a sandbox, after [`remove`].
    pub fn forget(&mut self, sandbox: &str) {
        self.all.remove(sandbox);
    }

    /// Gives an attachment one address of each range, and records it. Addresses
    /// are handed out in rotation, so that one is reused as late as possible: other
    /// nodes may still have it in their Services and policies.
    ///
    /// `published` has the addresses in the statuses of the node's Pods, with their
    /// uids. Each is kept for its Pod, so that those Services and policies stay right
    /// for a new sandbox even if no master can update them.
    pub fn allocate(
        &mut self,
        attachment: &mut Attachment,
        ranges: &[IpNet],
        published: &BTreeMap<IpAddr, &str>,
    ) -> Result<(), NetworkError> {
        let file = self.dir.join("next.json");
        let mut cursors: BTreeMap<IpNet, u32> = read(&file)?.unwrap_or_default();
        cursors.retain(|range, _| ranges.contains(range));
        for range in ranges {
            // The last address is left out: it looks like a broadcast address.
            let end: u32 = (1 << (range.max_prefix_len() - range.prefix_len()).min(MAX_HOST_BITS)) - 1;
            let is_unused = |address: &IpAddr| !self.iter().any(|other| other.addresses.contains(address));
            let mut in_range = published.range(nth(range, FIRST)..nth(range, end.max(FIRST)));
            if let Some((address, _)) = in_range.find(|(address, uid)| **uid == attachment.uid && is_unused(address)) {
                attachment.addresses.push(*address);
                continue;
            }
            let next = cursors.entry(*range).or_insert(FIRST);
            let is_free = |offset: &u32| {
                let address = nth(range, *offset);
                is_unused(&address) && !published.contains_key(&address)
            };
            let offset = (*next..end).chain(FIRST..end).find(is_free).ok_or(NetworkError::Exhausted(*range))?;
            *next = offset + 1;
            attachment.addresses.push(nth(range, offset));
        }
        write(&file, &cursors)?;
        self.put(attachment)
    }
}
