//! Names of stored objects.

use std::fmt;
use std::sync::Arc;

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};

/// Namespace ("" for cluster-scoped objects) and name; sorted as LIST sorts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectName {
    /// Namespace, "" if there is none.
    #[serde(deserialize_with = "shared")]
    pub namespace: Arc<str>,
    /// Name.
    #[serde(deserialize_with = "shared")]
    pub name: Arc<str>,
}

impl ObjectName {
    /// A name from its parts.
    pub fn new(namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() { f.write_str(&self.name) } else { write!(f, "{}/{}", self.namespace, self.name) }
    }
}

/// A stored object's full name: storage name of its resource (`pods`,
/// `deployments.apps`), namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// Storage name of the resource.
    #[serde(deserialize_with = "shared")]
    pub resource: Arc<str>,
    /// Namespace and name.
    pub object: ObjectName,
}

impl Key {
    /// A key from its parts.
    pub fn new(resource: impl Into<Arc<str>>, namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self { resource: resource.into(), object: ObjectName::new(namespace, name) }
    }

    /// Gives up its own copies of resource and namespace where another key has
    /// the same. A key that was decoded has copies of both.
    pub fn share_texts(&mut self, other: &Self) {
        if self.resource == other.resource {
            self.resource = Arc::clone(&other.resource);
        }
        if self.object.namespace == other.object.namespace {
            self.object.namespace = Arc::clone(&other.object.namespace);
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.resource, self.object)
    }
}

/// Reads a shared text without making a `String` of it first: every transaction
/// has a dozen of them.
fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    struct Text;

    impl Visitor<'_> for Text {
        type Value = Arc<str>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a text")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Arc<str>, E> {
            Ok(Arc::from(text))
        }
    }

    deserializer.deserialize_str(Text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn a_key_is_stored_as_three_texts() {
        let stored = codec::encode(&("configmaps", "", "é"));
        let key = Key::new("configmaps", "", "é");
        assert_eq!(codec::encode(&key), stored);
        assert_eq!(codec::decode::<Key>(&stored).expect("three texts"), key);
    }
}
