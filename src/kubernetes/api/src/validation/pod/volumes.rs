//! Rules for volumes and mounts.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::super::{Fields, Path, Report, certificates, rules};
use super::{Context, environment};
use crate::names;

const FILE_MODE: &str = "must be a number between 0 and 0777 (octal), both inclusive";
const ONE_SOURCE: &str = "may not specify more than 1 volume type";
/// Most bytes of the name of a tenant of Quobyte.
const QUOBYTE_TENANT_MAX: usize = 64;
/// Most bytes of the name of an iSCSI interface: volume, colon and portal.
const INTERFACE_MAX: usize = 64;
const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];
/// Sources of volumes, with the fields that must not be empty.
const SOURCES: &[(&str, &[&str])] = &[
    ("emptyDir", &[]),
    ("hostPath", &["path"]),
    ("gitRepo", &["repository"]),
    ("gcePersistentDisk", &["pdName"]),
    ("awsElasticBlockStore", &["volumeID"]),
    ("secret", &["secretName"]),
    ("nfs", &["server", "path"]),
    ("iscsi", &["targetPortal", "iqn"]),
    ("glusterfs", &["endpoints", "path"]),
    ("flocker", &[]),
    ("persistentVolumeClaim", &["claimName"]),
    ("rbd", &["monitors", "image"]),
    ("cinder", &["volumeID"]),
    ("cephfs", &["monitors"]),
    ("quobyte", &["volume"]),
    ("downwardAPI", &[]),
    ("fc", &[]),
    ("flexVolume", &["driver"]),
    ("configMap", &["name"]),
    ("azureFile", &["secretName", "shareName"]),
    ("vsphereVolume", &["volumePath"]),
    ("photonPersistentDisk", &["pdID"]),
    ("portworxVolume", &["volumeID"]),
    ("azureDisk", &["diskName", "diskURI"]),
    ("storageos", &["volumeName"]),
    ("projected", &[]),
    ("scaleIO", &["gateway", "system", "volumeName"]),
    ("csi", &[]),
    ("ephemeral", &["volumeClaimTemplate"]),
    ("image", &[]),
];

/// Checks all volumes and gives the good ones by name: there is no other that
/// could be mounted.
pub(super) fn validate(report: &mut Report, spec: &Value, is_pod: bool, path: &Path) -> Map<String, Value> {
    let mut volumes = Map::new();
    for (at, volume) in spec.list("volumes").iter().enumerate() {
        let path = path.index(at);
        let name = volume.text("name");
        let known = report.errors.len();
        let kind = source(report, volume, is_pod, &path);
        report.named(&path.child("name"), name, names::dns_label);
        if volumes.contains_key(name) {
            report.duplicate(&path.child("name"), name);
        }
        if report.is_unchanged(known) {
            // Mounts only want to know which source it is.
            volumes.insert(name.to_owned(), Value::from(kind.unwrap_or_default()));
        }
    }
    volumes
}

/// Rules for the claims that a Pod's own volumes become, which are named after
/// the Pod.
pub(super) fn validate_claims(report: &mut Report, spec: &Value, pod: &str, path: &Path) {
    let made = |volume: &Value| format!("{pod}-{}", volume.text("name"));
    let is_own = |volume: &&Value| volume.given("ephemeral").is_some();
    let own: BTreeSet<String> = spec.list("volumes").iter().filter(is_own).map(made).collect();
    for (at, volume) in spec.list("volumes").iter().enumerate() {
        let path = path.index(at);
        let (name, claim) = (volume.text("name"), made(volume));
        if is_own(&volume) && !name.is_empty() {
            for text in names::dns_subdomain(&claim) {
                report.invalid(&path.child("name"), name, &format!("PVC name {claim:?}: {text}"));
            }
        }
        let used = volume.at("persistentVolumeClaim").text("claimName");
        if own.contains(used) {
            let text = "must not reference a PVC that gets created for an ephemeral volume";
            report.invalid(&path.child("persistentVolumeClaim").child("claimName"), used, text);
        }
    }
}

/// Whether a required field is not filled in.
pub(in crate::validation) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        _ => false,
    }
}

/// Checks the source of a volume and tells which one it is.
fn source(report: &mut Report, volume: &Value, is_pod: bool, path: &Path) -> Option<&'static str> {
    let mut found = None;
    for (kind, required) in SOURCES {
        let Some(source) = volume.given(kind) else { continue };
        let parent = path;
        let path = parent.child(kind);
        if found.is_some() {
            report.forbidden(&path, ONE_SOURCE);
            continue;
        }
        found = Some(*kind);
        let path = if *kind == "gcePersistentDisk" { parent.child("persistentDisk") } else { path };
        for field in *required {
            if is_blank(source.at(field)) {
                report.required(&path.child(field), "");
            }
        }
        match *kind {
            "emptyDir" => empty_dir(report, source, &path),
            "hostPath" => host_path(report, source, &path),
            "iscsi" => iscsi(report, source, &path),
            "fc" => fibre_channel(report, source, &path),
            "flocker" => flocker(report, source, &path),
            "ephemeral" => ephemeral(report, source.at("volumeClaimTemplate"), &path.child("volumeClaimTemplate")),
            "gitRepo" => rules::descending_path(report, source.text("directory"), &path.child("directory")),
            "nfs" => nfs(report, source, &path),
            "secret" | "configMap" => {
                file_mode(report, source, "defaultMode", &path);
                key_paths(report, source, &path);
            }
            "downwardAPI" => {
                file_mode(report, source, "defaultMode", &path);
                for file in source.list("items") {
                    downward_file(report, file, &path);
                }
            }
            "projected" => {
                file_mode(report, source, "defaultMode", &path);
                projected(report, source, &path);
            }
            "csi" => {
                csi_driver(report, source.text("driver"), &path.child("driver"));
                let secret = source.at("nodePublishSecretRef");
                secret_name(report, secret, &path.child("nodePublishSecretRef"));
                let name = secret.text("name");
                if !name.is_empty() {
                    report.all_invalid(&path.child("name"), name, names::dns_subdomain(name));
                }
            }
            "cinder" | "storageos" => secret_name(report, source.at("secretRef"), &path.child("secretRef")),
            "image" => {
                // Whoever makes Pods of a template may fill this in.
                if is_pod && source.text("reference").is_empty() {
                    report.required(&path.child("reference"), "");
                }
                report.one_of(
                    &path.child("pullPolicy"),
                    source.text("pullPolicy"),
                    &["Always", "IfNotPresent", "Never"],
                );
            }
            _ => {}
        }
        shared(report, kind, source, &path);
        let name = volume.text("name");
        if source.given("initiatorName").is_some() && name.len() + source.text("targetPortal").len() >= INTERFACE_MAX {
            let text = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if \
                        iscsi.initiatorName is specified.";
            report.invalid(&parent.child("name"), name, text);
        }
    }
    if found.is_none() {
        report.required(path, "must specify a volume type");
    }
    found
}

fn secret_name(report: &mut Report, secret: &Value, path: &Path) {
    if !secret.is_null() && secret.text("name").is_empty() {
        report.required(&path.child("name"), "");
    }
}

/// Rules for sources that Pods and PersistentVolumes have in common, beyond
/// what must be filled in.
pub(in crate::validation) fn shared(report: &mut Report, kind: &str, source: &Value, path: &Path) {
    match kind {
        "gcePersistentDisk" | "awsElasticBlockStore" => {
            if let Some(partition) = source.int("partition").filter(|n| !(0..=255).contains(n)) {
                report.invalid(&path.child("partition"), partition, &names::range_error(1, 255));
            }
        }
        "flexVolume" => {
            for (option, _) in source.entries("options") {
                let domain = format!(".{}", option.split('/').next().unwrap_or_default().to_lowercase());
                if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
                    let text = "kubernetes.io and k8s.io namespaces are reserved";
                    report.invalid(&path.child("options").key(option), option, text);
                }
            }
        }
        "azureDisk" => azure_disk(report, source, path),
        "quobyte" => quobyte(report, source, path),
        "storageos" => {
            for field in ["volumeName", "volumeNamespace"] {
                let name = source.text(field);
                if !name.is_empty() {
                    report.all_invalid(&path.child(field), name, names::dns_label(name));
                }
            }
        }
        _ => {}
    }
}

fn azure_disk(report: &mut Report, source: &Value, path: &Path) {
    let (kind, disk) = (source.text("kind"), source.text("diskURI"));
    for (field, supported) in
        [("cachingMode", &["None", "ReadOnly", "ReadWrite"]), ("kind", &["Dedicated", "Managed", "Shared"])]
    {
        if source.given(field).is_some() && !supported.contains(&source.text(field)) {
            report.not_supported(&path.child(field), source.text(field), supported);
        }
    }
    let (start, form) = if kind == "Managed" {
        (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        )
    } else {
        ("https://", "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd")
    };
    if source.given("kind").is_some() && !disk.starts_with(start) {
        report.not_supported(&path.child("diskURI"), disk, &[form]);
    }
}

/// A volume of Quobyte, found by the addresses of a registry.
fn quobyte(report: &mut Report, source: &Value, path: &Path) {
    let form = "must be a host:port pair or multiple pairs separated by commas";
    let registry = source.text("registry");
    if registry.is_empty() {
        report.required(&path.child("registry"), form);
    } else if source.text("tenant").len() > QUOBYTE_TENANT_MAX {
        let text = format!("must be a UUID and may not exceed a length of {QUOBYTE_TENANT_MAX} characters");
        report.required(&path.child("tenant"), &text);
    } else {
        for _ in registry.split(',').filter(|address| !has_port(address)) {
            report.invalid(&path.child("registry"), registry, form);
        }
    }
}

/// Whether an address has a host and a port; IPv6 hosts are in brackets.
fn has_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_clear = inner.is_some() || !host.contains(':');
    is_clear && !inner.unwrap_or(host).contains(['[', ']']) && !port.contains(['[', ']'])
}

/// A path on the node.
pub(in crate::validation) fn host_path(report: &mut Report, source: &Value, path: &Path) {
    rules::no_backsteps(report, source.text("path"), &path.child("path"));
    if !HOST_PATH_TYPES.contains(&source.text("type")) {
        report.not_supported(&path.child("type"), source.text("type"), HOST_PATH_TYPES);
    }
}

/// An export of an NFS server.
pub(in crate::validation) fn nfs(report: &mut Report, source: &Value, path: &Path) {
    if !source.text("path").starts_with('/') {
        report.invalid(&path.child("path"), source.text("path"), "must be an absolute path");
    }
}

/// Whether the name of an iSCSI target or initiator has the form that its
/// beginning promises; nothing if it begins in no known way.
fn iscsi_name_fits(name: &str) -> Option<bool> {
    let coded = |rest: &str, digits: usize| {
        // Any one character separates the kind from the code.
        let mut rest = rest.chars();
        rest.next().is_some() && rest.clone().count() == digits && rest.all(|c| c.is_ascii_alphanumeric())
    };
    if let Some(rest) = name.strip_prefix("eui") {
        return Some(coded(rest, 16));
    }
    if let Some(rest) = name.strip_prefix("naa") {
        return Some(coded(rest, 32));
    }
    // `iqn.2001-04.com.example:what`
    let rest = name.strip_prefix("iqn")?;
    let fits = rest.strip_prefix('.').and_then(|rest| rest.split_once('.')).is_some_and(|(month, rest)| {
        let month = month.as_bytes();
        let dated = month.len() == 7
            && month.iter().enumerate().all(|(at, b)| if at == 4 { *b == b'-' } else { b.is_ascii_digit() });
        dated
            && rest.split_once(':').is_some_and(|(authority, what)| {
                !authority.is_empty()
                    && authority.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b))
                    && !what.is_empty()
                    && !what.contains(|c: char| c.is_ascii_whitespace() || ",;*&$|".contains(c))
            })
    });
    Some(fits)
}

/// An iSCSI disk.
pub(in crate::validation) fn iscsi(report: &mut Report, source: &Value, path: &Path) {
    let (target, initiator) = (source.text("iqn"), source.given("initiatorName").and_then(Value::as_str));
    let target = Some(target).filter(|name| !name.is_empty());
    for (field, name) in [("iqn", target), ("initiatorname", initiator)] {
        let Some(name) = name else { continue };
        match iscsi_name_fits(name) {
            Some(true) => {}
            Some(false) => report.invalid(&path.child(field), name, "must be valid format"),
            None => {
                report.invalid(&path.child(field), name, "must be valid format starting with iqn, eui, or naa");
            }
        }
    }
    let lun = source.int("lun").unwrap_or_default();
    if !(0..=255).contains(&lun) {
        report.invalid(&path.child("lun"), lun, &names::range_error(0, 255));
    }
    let authenticated = source.flag("chapAuthDiscovery") || source.flag("chapAuthSession");
    if authenticated && source.given("secretRef").is_none() {
        report.required(&path.child("secretRef"), "");
    }
}

/// A fibre channel disk: by targets and number, or by identifiers.
pub(in crate::validation) fn fibre_channel(report: &mut Report, source: &Value, path: &Path) {
    let (targets, ids) = (source.list("targetWWNs"), source.list("wwids"));
    if targets.is_empty() && ids.is_empty() {
        report.required(&path.child("targetWWNs"), "must specify either targetWWNs or wwids, but not both");
    }
    if !targets.is_empty() && !ids.is_empty() {
        let shown = source.at("targetWWNs").clone();
        report.invalid(&path.child("targetWWNs"), shown, "targetWWNs and wwids can not be specified simultaneously");
    }
    if !targets.is_empty() {
        match source.int("lun") {
            None => report.required(&path.child("lun"), "lun is required if targetWWNs is specified"),
            Some(lun) if !(0..=255).contains(&lun) => {
                report.invalid(&path.child("lun"), lun, &names::range_error(0, 255));
            }
            Some(_) => {}
        }
    }
}

/// A data set of Flocker: by name, or by identifier.
pub(in crate::validation) fn flocker(report: &mut Report, source: &Value, path: &Path) {
    let (name, uuid) = (source.text("datasetName"), source.text("datasetUUID"));
    if name.is_empty() && uuid.is_empty() {
        report.required(path, "one of datasetName and datasetUUID is required");
    } else if !name.is_empty() && !uuid.is_empty() {
        report.invalid(path, "resource", "datasetName and datasetUUID can not be specified simultaneously");
    }
    if name.contains('/') {
        report.invalid(&path.child("datasetName"), name, "must not contain '/'");
    }
}

fn ephemeral(report: &mut Report, template: &Value, path: &Path) {
    if template.is_null() {
        return;
    }
    template_metadata(report, template, path);
    super::super::persistent::claim_spec(report, template.at("spec"), &path.child("spec"));
}

/// The template of a claim has labels and annotations, and no other metadata.
pub(in crate::validation) fn template_metadata(report: &mut Report, template: &Value, path: &Path) {
    let (metadata, metadata_path) = (template.at("metadata"), path.child("metadata"));
    super::super::metadata::annotations(report, metadata.at("annotations"), &metadata_path.child("annotations"));
    rules::labels(report, metadata.at("labels"), &metadata_path.child("labels"));
    for (field, value) in template.entries("metadata") {
        if !matches!(field, "annotations" | "labels") && !is_blank(value) {
            // Named after the field of the Go type.
            let shown = if field == "uid" { "uID" } else { field };
            report.forbidden(&metadata_path.child(shown), "cannot be set");
        }
    }
}

/// The name of a storage driver.
pub(in crate::validation) fn csi_driver(report: &mut Report, driver: &str, path: &Path) {
    if driver.is_empty() {
        report.required(path, "");
    }
    if driver.len() > 63 {
        report.too_long(path, 63);
    }
    report.all_invalid(path, driver, names::dns_subdomain(&driver.to_lowercase()));
}

fn empty_dir(report: &mut Report, source: &Value, path: &Path) {
    if let Some(limit) = source.given("sizeLimit")
        && let Some(limit) = rules::quantity(report, limit, &path.child("sizeLimit"))
        && limit.signum() < 0
    {
        report.forbidden(&path.child("sizeLimit"), "SizeLimit field must be a valid resource quantity");
    }
}

fn file_mode(report: &mut Report, source: &Value, field: &str, path: &Path) {
    if let Some(mode) = source.int(field).filter(|mode| !(0..=0o777).contains(mode)) {
        report.invalid(&path.child(field), mode, FILE_MODE);
    }
}

fn key_paths(report: &mut Report, source: &Value, path: &Path) {
    let items = path.child("items");
    for (at, item) in source.list("items").iter().enumerate() {
        let path = items.index(at);
        for field in ["key", "path"] {
            if item.text(field).is_empty() {
                report.required(&path.child(field), "");
            }
        }
        rules::file_path(report, item.text("path"), &path.child("path"));
        file_mode(report, item, "mode", &path);
    }
}

fn downward_file(report: &mut Report, file: &Value, path: &Path) {
    if file.text("path").is_empty() {
        report.required(&path.child("path"), "");
    }
    rules::file_path(report, file.text("path"), &path.child("path"));
    match (file.given("fieldRef"), file.given("resourceFieldRef")) {
        (Some(reference), other) => {
            environment::volume_field_reference(report, reference, &path.child("fieldRef"));
            if other.is_some() {
                report.invalid(path, "resource", "fieldRef and resourceFieldRef can not be specified simultaneously");
            }
        }
        (None, Some(reference)) => {
            environment::resource_reference(report, reference, true, &path.child("resourceFieldRef"));
        }
        (None, None) => report.required(path, "one of fieldRef and resourceFieldRef is required"),
    }
    file_mode(report, file, "mode", path);
}

fn projected(report: &mut Report, volume: &Value, path: &Path) {
    let mut paths = BTreeSet::new();
    let sources = path.child("sources");
    for (at, source) in volume.list("sources").iter().enumerate() {
        let source_path = sources.index(at);
        let mut count = 0;
        let mut claim = |report: &mut Report, file: &str, shown: &str| {
            if !file.is_empty() && !paths.insert(file.to_owned()) {
                report.invalid(path, shown, "conflicting duplicate paths");
            }
        };
        for kind in ["secret", "configMap"] {
            let Some(projection) = source.given(kind) else { continue };
            count += 1;
            let path = source_path.child(kind);
            if projection.text("name").is_empty() {
                report.required(&path.child("name"), "");
            }
            key_paths(report, projection, &path);
            for item in projection.list("items") {
                claim(report, item.text("path"), projection.text("name"));
            }
        }
        if let Some(projection) = source.given("downwardAPI") {
            count += 1;
            for file in projection.list("items") {
                downward_file(report, file, &source_path.child("downwardAPI"));
                claim(report, file.text("path"), file.text("path"));
            }
        }
        if let Some(token) = source.given("serviceAccountToken") {
            count += 1;
            let token_path = source_path.child("serviceAccountToken");
            let seconds = token.int("expirationSeconds").unwrap_or_default();
            if seconds < 600 {
                let text = "may not specify a duration less than 10 minutes";
                report.invalid(&token_path.child("expirationSeconds"), seconds, text);
            }
            if seconds > 1 << 32 {
                let text = "may not specify a duration larger than 2^32 seconds";
                report.invalid(&token_path.child("expirationSeconds"), seconds, text);
            }
            if token.text("path").is_empty() {
                report.required(&path.child("path"), "");
            } else {
                rules::file_path(report, token.text("path"), &path.child("path"));
            }
        }
        if let Some(bundle) = source.given("clusterTrustBundle") {
            count += 1;
            let bundle_path = source_path.child("clusterTrustBundle");
            trust_bundle(report, bundle, &bundle_path);
            if bundle.text("path").is_empty() {
                report.required(&bundle_path.child("path"), "");
            }
            rules::file_path(report, bundle.text("path"), &bundle_path.child("path"));
            claim(report, bundle.text("path"), bundle.text("path"));
        }
        if let Some(certificate) = source.given("podCertificate") {
            count += 1;
            let path = source_path.child("podCertificate");
            pod_certificate(report, certificate, &path);
            for field in CERTIFICATE_PATHS {
                let file = certificate.text(field);
                claim(report, file, file);
            }
        }
        if count > 1 {
            report.forbidden(&source_path, "may not specify more than 1 volume type per source");
        }
    }
}

/// Bundles are chosen by name, or by signer and labels.
fn trust_bundle(report: &mut Report, bundle: &Value, path: &Path) {
    let text = |field: &str| bundle.given(field).and_then(Value::as_str);
    match (text("name"), text("signerName")) {
        (Some(_), Some(_)) => report.invalid(path, bundle.clone(), "only one of name and signerName may be used"),
        (None, None) => report.required(path, "either name or signerName must be specified"),
        (Some(name), None) => {
            if name.is_empty() {
                report.required(&path.child("name"), "must be a valid object name");
            }
            // Before the last colon stands the signer.
            for text in names::dns_subdomain(name.rsplit(':').next().unwrap_or_default()) {
                report.invalid(&path.child("name"), name, &format!("not a valid clustertrustbundlename: {text}"));
            }
            if let Some(selector) = bundle.given("labelSelector") {
                let text = "labelSelector must be unset if name is specified";
                report.invalid(&path.child("labelSelector"), selector.clone(), text);
            }
        }
        (None, Some(signer)) => {
            certificates::signer_name(report, signer, &path.child("signerName"));
            rules::label_selector(report, bundle.at("labelSelector"), &path.child("labelSelector"));
        }
    }
}

const CERTIFICATE_PATHS: &[&str] = &["credentialBundlePath", "keyPath", "certificateChainPath"];
const KEY_TYPES: &[&str] = &["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];
/// Seconds that a Pod's certificate may live: an hour to 91 days, and a day if
/// Kubernetes itself signs it.
const MIN_CERTIFICATE_SECONDS: i64 = 3600;
const MAX_CERTIFICATE_SECONDS: i64 = 91 * 24 * 3600;
const MAX_OWN_CERTIFICATE_SECONDS: i64 = 24 * 3600;

fn pod_certificate(report: &mut Report, certificate: &Value, path: &Path) {
    let signer = certificate.text("signerName");
    certificates::signer_name(report, signer, &path.child("signerName"));
    if !KEY_TYPES.contains(&certificate.text("keyType")) {
        report.not_supported(&path.child("keyType"), certificate.text("keyType"), KEY_TYPES);
    }
    if let Some(seconds) = certificate.int("maxExpirationSeconds") {
        let path = path.child("maxExpirationSeconds");
        let is_own = signer.split('/').next().is_some_and(|d| d == "kubernetes.io" || d.ends_with(".kubernetes.io"));
        let most = if is_own { MAX_OWN_CERTIFICATE_SECONDS } else { MAX_CERTIFICATE_SECONDS };
        if seconds < MIN_CERTIFICATE_SECONDS {
            let text = format!("if provided, maxExpirationSeconds must be >= {MIN_CERTIFICATE_SECONDS}");
            report.invalid(&path, seconds, &text);
        }
        if seconds > most {
            report.invalid(&path, seconds, &format!("if provided, maxExpirationSeconds must be <= {most}"));
        }
    }
    for field in CERTIFICATE_PATHS {
        rules::file_path(report, certificate.text(field), &path.child(field));
    }
    if CERTIFICATE_PATHS.iter().all(|field| certificate.text(field).is_empty()) {
        report.required(path, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath");
    }
}

/// Tokens need to know whose they are.
pub(super) fn refuse_tokens(report: &mut Report, spec: &Value, path: &Path) {
    let volumes = path.child("volumes");
    for (at, volume) in spec.list("volumes").iter().enumerate() {
        let path = volumes.index(at);
        let path = path.child("projected");
        for (at, source) in volume.at("projected").list("sources").iter().enumerate() {
            if source.given("serviceAccountToken").is_some() {
                report.forbidden(
                    &path.child("sources").index(at).child("serviceAccountToken"),
                    "must not be specified when serviceAccountName is not set",
                );
            }
        }
    }
}

/// Rules for the mounts and devices of one container.
pub(super) fn validate_mounts(report: &mut Report, context: &Context, container: &Value, path: &Path) {
    let kind = |name: &str| context.volumes.get(name).and_then(Value::as_str);
    let by_name = |list: &str, field: &str| -> BTreeMap<&str, &str> {
        container.list(list).iter().map(|entry| (entry.text("name"), entry.text(field))).collect()
    };
    let devices = by_name("volumeDevices", "devicePath");
    let mounts_path = path.child("volumeMounts");
    let mut seen = BTreeSet::new();
    for (at, mount) in container.list("volumeMounts").iter().enumerate() {
        let path = mounts_path.index(at);
        let (name, target) = (mount.text("name"), mount.text("mountPath"));
        if name.is_empty() {
            report.required(&path.child("name"), "");
        }
        if kind(name).is_none() {
            report.not_found(&path.child("name"), name);
        }
        if target.is_empty() {
            report.required(&path.child("mountPath"), "");
        }
        if !seen.insert(target) {
            report.invalid(&path.child("mountPath"), target, "must be unique");
        }
        if devices.contains_key(name) {
            report.invalid(&path.child("name"), name, "must not already exist in volumeDevices");
        }
        if devices.values().any(|device| *device == target) {
            report.invalid(&path.child("mountPath"), target, "must not already exist as a path in volumeDevices");
        }
        let (sub_path, sub_path_expr) = (mount.text("subPath"), mount.text("subPathExpr"));
        if !sub_path.is_empty() {
            rules::descending_path(report, sub_path, &mounts_path.child("subPath"));
        }
        if !sub_path_expr.is_empty() {
            if !sub_path.is_empty() {
                let text = "subPathExpr and subPath are mutually exclusive";
                report.invalid(&path.child("subPathExpr"), sub_path_expr, text);
            }
            rules::descending_path(report, sub_path_expr, &mounts_path.child("subPathExpr"));
        }
        propagation(report, container, mount, &mounts_path);
    }
    let devices_path = path.child("volumeDevices");
    let mounts = by_name("volumeMounts", "mountPath");
    let (mut seen, mut targets) = (BTreeSet::new(), BTreeSet::new());
    for (at, device) in container.list("volumeDevices").iter().enumerate() {
        let path = devices_path.index(at);
        let (name, target) = (device.text("name"), device.text("devicePath"));
        if name.is_empty() {
            report.required(&path.child("name"), "");
        }
        if !name.is_empty() && !seen.insert(name) {
            report.invalid(&path.child("name"), name, "must be unique");
        }
        match kind(name) {
            None => report.not_found(&path.child("name"), name),
            Some("persistentVolumeClaim" | "ephemeral") => {}
            Some(_) => report.invalid(
                &path.child("name"),
                name,
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode",
            ),
        }
        if target.is_empty() {
            report.required(&path.child("devicePath"), "");
        }
        if !targets.insert(target) {
            report.invalid(&path.child("devicePath"), target, "must be unique");
        }
        if target.split('/').any(|part| part == "..") {
            report.invalid(&path.child("devicePath"), target, "can not contain backsteps ('..')");
        }
        if mounts.contains_key(name) {
            report.invalid(&path.child("name"), name, "must not already exist in volumeMounts");
        }
        if mounts.values().any(|mount| *mount == target) {
            report.invalid(&path.child("devicePath"), target, "must not already exist as a path in volumeMounts");
        }
    }
}

fn propagation(report: &mut Report, container: &Value, mount: &Value, path: &Path) {
    let mode = mount.at("mountPropagation").as_str().unwrap_or("None");
    let mode_path = path.child("mountPropagation");
    match mode {
        "HostToContainer" | "None" => {}
        "Bidirectional" => {
            if !container.at("securityContext").flag("privileged") {
                let text = "Bidirectional mount propagation is available only to privileged containers";
                report.forbidden(&mode_path, text);
            }
        }
        other => report.not_supported(&mode_path, other, &["Bidirectional", "HostToContainer", "None"]),
    }
    let recursive = path.child("recursiveReadOnly");
    match mount.at("recursiveReadOnly").as_str().unwrap_or("Disabled") {
        "Disabled" => {}
        "Enabled" | "IfPossible" => {
            if !mount.flag("readOnly") {
                report.forbidden(&recursive, "may only be specified when readOnly is true");
            }
            if mode != "None" {
                report.forbidden(&recursive, "may only be specified when mountPropagation is None or not specified");
            }
        }
        other => report.not_supported(&recursive, other, &["Disabled", "Enabled", "IfPossible"]),
    }
}
