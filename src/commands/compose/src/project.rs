//! What the services of a project share: its name, variables, and the objects
//! made so far.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::existing::{ADOPTED, SELECTED_NODE};
use crate::load::PROJECT_NAME;
use crate::migrate::Forms;
use crate::node::{Node, weight};
use crate::{Build, COPIED, Error, Files, Images, Input, Options, Variables, Volumes};

pub const NAME_LABEL: &str = "app.kubernetes.io/name";
pub const PROJECT_LABEL: &str = "app.kubernetes.io/part-of";
const MEANINGFUL_WHEN_EMPTY: [&str; 3] = ["compress", "emptyDir", "namespaceSelector"];

pub struct Project<'a> {
    pub root: Node<'a>,
    pub input: &'a Input,
    pub variables: &'a Variables,
    pub files: &'a dyn Files,
    pub namespace: String,
    pub objects: Vec<Value>,
    pub name: String,
    pub options: &'a Options,
    pub images: &'a Images,
    pub forms: Forms,
    pub builds: Vec<Build>,
    pub volumes: Volumes,
    /// The middlewares that Ingresses use, by their names in the labels.
    pub middlewares: BTreeSet<String>,
    /// The seconds for which a release must stay healthy, if a service asks for a rollback.
    pub rollback: Option<u64>,
    profiles: Vec<&'a str>,
    /// The Compose name behind each kind and name.
    origins: BTreeMap<(String, String), String>,
}

/// The nearest name that Kubernetes allows.
pub fn object_name(name: &str) -> String {
    name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-").trim_matches('-').to_owned()
}

/// Ten hexadecimal digits that change with the text.
pub fn checksum(text: &str) -> String {
    barque_api::hex::encode(&Sha256::digest(text.as_bytes())[..5])
}

/// Removes what is null or empty, so that builders can list optional fields.
fn prune(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(prune),
        Value::Object(map) => map.retain(|key, value| {
            prune(value);
            match value {
                Value::Null => false,
                Value::Array(items) => !items.is_empty(),
                Value::Object(map) => !map.is_empty() || MEANINGFUL_WHEN_EMPTY.contains(&key.as_str()),
                _ => true,
            }
        }),
        _ => {}
    }
}

/// A Secret with these files or variables.
pub fn secret<'k>(data: impl IntoIterator<Item = (&'k str, &'k [u8])>) -> Value {
    let data: BTreeMap<&str, String> = data.into_iter().map(|(key, bytes)| (key, STANDARD.encode(bytes))).collect();
    json!({"apiVersion": "v1", "kind": "Secret", "data": data})
}

/// Whether a service runs the image `traefik`.
pub fn is_traefik(service: &Node<'_>) -> bool {
    let image = service.value["image"].as_str().unwrap_or_default();
    image.rsplit('/').next().and_then(|last| last.split([':', '@']).next()) == Some("traefik")
}

/// Whether it is the project's own Traefik, and a waiver names it.
pub fn is_left_out(service: &Node<'_>) -> bool {
    is_traefik(service) && service.is_waived()
}

impl<'a> Project<'a> {
    pub fn new(
        root: Node<'a>,
        input: &'a Input,
        variables: &'a Variables,
        files: &'a dyn Files,
        options: &'a Options,
    ) -> Result<Self, Error> {
        root.get("name").text()?;
        let given = variables.get(PROJECT_NAME).map_or("", String::as_str);
        let name = object_name(given);
        if name.is_empty() || !given.is_ascii() {
            return Err(Error::new(
                "name",
                format!("{given:?} cannot name a project; set one of ASCII letters, digits and dashes"),
            ));
        }
        let profiles = match variables.get("COMPOSE_PROFILES") {
            Some(list) if input.profiles.is_empty() => list.split(',').map(str::trim).collect(),
            _ => input.profiles.iter().map(String::as_str).collect(),
        };
        let (namespace, objects) = match &input.namespace {
            Some(namespace) => (namespace.clone(), Vec::new()),
            None => (name.clone(), vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})]),
        };
        Ok(Self {
            root,
            input,
            variables,
            files,
            namespace,
            objects,
            name,
            options,
            images: &options.images,
            forms: Forms::default(),
            builds: Vec::new(),
            volumes: Volumes::of_project(&given.to_ascii_lowercase()),
            middlewares: BTreeSet::new(),
            rollback: None,
            profiles,
            origins: BTreeMap::new(),
        })
    }

    pub fn is_active(&self, service: &Node<'_>) -> Result<bool, Error> {
        Ok(self.has_active_profile(service)? && !is_left_out(service))
    }

    pub fn has_active_profile(&self, service: &Node<'_>) -> Result<bool, Error> {
        let profiles = service.get("profiles").texts()?;
        Ok(profiles.is_empty() || self.profiles.iter().any(|active| *active == "*" || profiles.contains(active)))
    }

    /// The pinned or shipped image that takes the place of a service's `image`.
    pub fn chosen_image(&self, service: &str) -> Option<&'a str> {
        let chosen = self.options.chosen_images.get(&object_name(service));
        chosen.filter(|_| !self.forms.is_unpinned(service)).map(String::as_str)
    }

    /// The project's name as Docker puts it before those of containers and networks.
    pub fn docker_name(&self) -> String {
        self.variables.get(PROJECT_NAME).unwrap_or(&self.name).to_ascii_lowercase()
    }

    /// The services whose profiles are active.
    pub fn services(&self) -> Result<Vec<(&'a str, Node<'a>)>, Error> {
        let mut active = Vec::new();
        for (name, service) in self.root.get("services").entries()? {
            if self.is_active(&service)? {
                active.push((name, service));
            }
        }
        Ok(active)
    }

    /// The labels of a service's Pods.
    pub fn selector(&self, service: &str) -> Value {
        json!({NAME_LABEL: object_name(service), PROJECT_LABEL: self.name})
    }

    /// Adds an object unless the same one is there, and returns its Kubernetes name.
    pub fn add(&mut self, at: &Node<'_>, compose_name: &str, mut object: Value) -> Result<String, Error> {
        let (kind, name) = (object["kind"].as_str().unwrap_or_default().to_owned(), object_name(compose_name));
        object["metadata"]["name"] = json!(name);
        object["metadata"]["namespace"] = json!(self.namespace);
        object["metadata"]["labels"] = json!({PROJECT_LABEL: self.name});
        if kind == "PersistentVolumeClaim" && self.options.classes.is_copied(&name) {
            object["metadata"]["annotations"][COPIED] = json!("true");
        }
        // A copy has kept it near a filled claim. Repeating that leaves the claim unchanged.
        if let Some(Some(node)) = self.options.existing.claims.get(&name).filter(|_| kind == "PersistentVolumeClaim") {
            let annotations = &mut object["metadata"]["annotations"];
            (annotations[SELECTED_NODE], annotations[ADOPTED]) = (json!(node), json!("true"));
        }
        prune(&mut object);
        match self.origins.insert((kind.clone(), name.clone()), compose_name.to_owned()) {
            None => {
                at.log.charge(compose_name, weight(&object))?;
                self.objects.push(object);
            }
            Some(other) if other == compose_name && self.objects.contains(&object) => {}
            Some(other) => {
                return Err(
                    at.error(format!("the {kind} name {name:?} is already taken by {other:?}; rename one of them"))
                );
            }
        }
        Ok(name)
    }

    /// The top-level definition of a volume, secret or config that `at` refers to.
    pub fn definition(&self, at: &Node<'_>, section: &str, name: &str) -> Result<Node<'a>, Error> {
        if self.root.value[section].get(name).is_none() {
            return Err(at.error(format!("{name:?} is not defined in the top-level {section}")));
        }
        Ok(self.root.get(section).get(name))
    }
}
